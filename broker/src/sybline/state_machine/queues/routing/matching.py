"""How headers exchanges and consistent-hash exchanges select their bindings (R-11, R-12)."""

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.state_machine.declared.binding_arguments import DIGEST, MATCH, MATCH_MODES, read_arguments

_DRAW_BYTES: Final = 6
_DRAW_BITS: Final = 8 * _DRAW_BYTES
_WEIGHT_PER_STEP: Final = 4  # Comparing two draws exactly takes up to this many units of their weights in a step.


class HeaderRule(NamedTuple):
    """The arguments of a binding to a headers exchange."""

    needs_all: bool
    wanted: tuple[tuple[str, Any], ...]  # A value of None asks only that the header is present.

    @classmethod
    def of(cls, stored: bytes | None) -> "HeaderRule":
        """Build the matching rule from a binding's validated arguments."""
        arguments = read_arguments(stored)
        mode = arguments.pop(MATCH, "all")
        wanted = (each for each in arguments.items() if mode.endswith("-with-x") or not each[0].startswith("x-"))
        return cls(mode.startswith("all"), tuple(wanted))

    def matches(self, headers: Mapping[str, Any]) -> bool:
        """Return whether a message with these headers matches the binding."""
        found = (name in headers and _header_value_matches(value, headers[name]) for name, value in self.wanted)
        return all(found) if self.needs_all else any(found)


def _header_value_matches(wanted: object, value: object) -> bool:
    return wanted is None or (wanted == value and isinstance(wanted, bool) == isinstance(value, bool))


def explain_invalid_header_binding(stored: bytes) -> str:
    """Return why a headers exchange cannot have a binding with these arguments, or "" if it can."""
    arguments = read_arguments(stored)
    if DIGEST in arguments:
        return f"its arguments exceed {limits.BINDING_ARGUMENTS_BYTES_MAX} bytes"
    return "" if arguments.get(MATCH, "all") in MATCH_MODES else f"{MATCH} must be one of {', '.join(MATCH_MODES)}"


def explain_invalid_weight(routing_key: str) -> str:
    """Return why a consistent-hash exchange cannot have a binding with this key, or "" if it can."""
    if routing_key.isascii() and routing_key.isdigit() and 1 <= int(routing_key) <= limits.HASH_WEIGHT_MAX:
        return ""
    return f"its routing key must be a weight from 1 to {limits.HASH_WEIGHT_MAX}"


def choose_by_hash[T](value: str, candidates: Iterable[tuple[str, int, T]]) -> tuple[list[T], int]:
    """Pick one of the (name, weight, item) candidates by hashing `value`, and return it with the routing cost.

    This is weighted rendezvous hashing: hashing the value with each name gives a `draw` in [0, 1), and the highest
    `draw ** (1 / weight)` wins. The result is independent of the binding order, and adding, removing or reweighting a
    candidate remaps no value between the other candidates. Integers are used, because members may round floats
    differently.
    """
    seed, steps = blake2b(value.encode(errors="surrogatepass") + b"\0", digest_size=_DRAW_BYTES), 0
    best: dict[int, tuple[int, str, T]] = {}  # By weight.
    for name, weight, item in candidates:
        hasher = seed.copy()
        hasher.update(name.encode())
        draw = int.from_bytes(hasher.digest())
        if weight not in best or (draw, name) > best[weight][:2]:
            best[weight] = draw, name, item
        steps += 1
    steps += sum(best) // _WEIGHT_PER_STEP if len(best) > 1 else 0
    if not best or steps > limits.ROUTE_STEPS_MAX:
        return [], steps
    winner, *others = sorted(best)
    for weight in others:
        if best[weight][0] ** winner << _DRAW_BITS * (weight - winner) > best[winner][0] ** weight:
            winner = weight
    return [best[winner][2]], steps
