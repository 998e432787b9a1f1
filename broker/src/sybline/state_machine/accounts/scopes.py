"""Converts a token's scopes to the permission regexes and topic permissions that `Grants` evaluates (J-2)."""

from collections.abc import Iterable, Sequence
from typing import Final

from sybline.state_machine.accounts.expressions import EVERYTHING, NOTHING, escape_name, matches
from sybline.state_machine.commands import Expressions, Scope, TopicExpressions
from sybline.state_machine.patterns.matcher import compile_pattern

VHOST_VARIABLE: Final = "{vhost}"
NO_KEY: Final = "x^"  # It matches nothing. As in RabbitMQ, a scope without a key allows none on a topic exchange.
_CACHED_EXCHANGES_MAX: Final = 16


def _union_regex(parts: Iterable[str]) -> str:
    unique = dict.fromkeys(parts)
    if EVERYTHING in unique:
        return EVERYTHING
    return f"^(?:{'|'.join(unique)})$" if unique else NOTHING


def fill_in_vhost(scopes: Iterable[Scope], vhost: str) -> list[Scope]:
    """Replace `{vhost}` in the scopes with the virtual host's name."""
    literal = escape_name(vhost)
    return [
        Scope(each.access, *(part.replace(VHOST_VARIABLE, literal) for part in (each.vhost, each.name, each.key)))
        for each in scopes
    ]


def select_scopes(scopes: Iterable[Scope], vhost: str) -> list[Scope]:
    """Return the scopes that apply in a virtual host.

    As in RabbitMQ, scopes that use `{vhost}` are dropped if its name contains a slash.
    """
    if "/" in vhost:
        scopes = (each for each in scopes if VHOST_VARIABLE not in each.vhost + each.name + each.key)
    return [each for each in fill_in_vhost(scopes, vhost) if matches(_union_regex([each.vhost]), vhost)]


def merge_scope_patterns(scopes: Sequence[Scope]) -> Expressions:
    """Return the permission regexes that allow the union of the scopes."""
    return Expressions(
        *(_union_regex(each.name for each in scopes if each.access == a) for a in Expressions.__struct_fields__)
    )


def worst_case_regexes(scopes: Sequence[Scope], vhost: str) -> tuple[list[str], list[str]]:
    """Return the costliest (name regexes, routing key regexes) that the scopes can yield with this vhost name.

    Raises:
        ValueError: a single routing key pattern is too complex.
    """
    groups = [[each for each in scopes if each.access == access] for access in Expressions.__struct_fields__]
    names = [
        _union_regex(each.name for each in fill_in_vhost(group, vhost) if each.name != EVERYTHING) for group in groups
    ]
    vhosts = _union_regex(each.vhost for each in fill_in_vhost(scopes, vhost) if each.vhost != EVERYTHING)
    return [*names, vhosts], [_union_regex(_costliest_key_patterns(group, vhost)) for group in groups]


def _costliest_key_patterns(scopes: Sequence[Scope], vhost: str) -> Iterable[str]:
    """Return the costliest set of routing key patterns that could apply to one exchange.

    Two scopes can match the same exchange only if the literal prefix of one's exchange pattern starts with the other's.
    """
    weights: dict[str, dict[str, int]] = {}  # By prefix and key.
    for scope, filled in zip(scopes, fill_in_vhost(scopes, vhost), strict=True):
        if scope.key != EVERYTHING:
            prefix = scope.name.partition(EVERYTHING)[0].partition(VHOST_VARIABLE)[0]
            weights.setdefault(prefix, {})[filled.key] = compile_pattern(filled.key).weight + 1
    joined = (
        {key: weight for other in filter(prefix.startswith, weights) for key, weight in weights[other].items()}
        for prefix in weights
    )
    return max(joined, key=lambda keys: sum(keys.values()), default={})


class TokenTopicPermissions:
    """Topic permissions from a token's scopes, which select exchanges by pattern instead of by exact name."""

    __slots__ = ("_found", "_scopes")

    def __init__(self, scopes: Sequence[Scope]) -> None:
        self._scopes = scopes
        self._found: dict[str, TopicExpressions] = {}

    def get(self, exchange: str) -> TopicExpressions:
        """Return the routing key patterns allowed on an exchange. Without a matching scope, keys are unrestricted."""
        if exchange not in self._found:
            if len(self._found) >= _CACHED_EXCHANGES_MAX:
                self._found.clear()
            scopes = [each for each in self._scopes if matches(_union_regex([each.name]), exchange)]
            write, read = ([each.key for each in scopes if each.access == a] or [EVERYTHING] for a in ("write", "read"))
            self._found[exchange] = TopicExpressions(_union_regex(write), _union_regex(read), "")
        return self._found[exchange]
