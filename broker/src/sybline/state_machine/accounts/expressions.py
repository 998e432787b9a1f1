"""RabbitMQ's regex permissions: which ones each operation requires, and how names are matched (A-8, A-9)."""

from functools import lru_cache
from typing import Final, Literal, TypeAlias

from msgspec import Struct

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.commands import Expressions, TopicExpressions
from sybline.state_machine.patterns.matcher import WEIGHT_MAX, compile_pattern, search
from sybline.state_machine.permissions.actions import KEY_ACTIONS, QUEUE_ACTIONS, Action

Access: TypeAlias = Literal["configure", "write", "read"]
Need: TypeAlias = tuple[Access, str]  # An expression, and the name that it must match.

EVERYTHING: Final = ".*"
NOTHING: Final = "^$"  # The empty expression means this too.
_CACHED_RESULTS_MAX: Final = 4_096
_ENTRY_BYTES: Final = 64  # What an entry counts toward the limits beside its texts.
# The default exchange of AMQP reaches every queue, so it also stands for Sybline's routing keys.
_WRITE_DEFAULT: Final[Need] = ("write", BY_QUEUE_NAME)


class VhostPermissions(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One user's permission patterns and topic permissions in one virtual host."""

    expressions: Expressions | None = None
    topics: dict[str, TopicExpressions] = {}  # By exchange.

    @property
    def size_bytes(self) -> int:
        """Return the bytes that these patterns count toward the per-user and cluster-wide size limits."""
        texts = [exchange + each.write + each.read + each.vhost_name for exchange, each in self.topics.items()]
        if (own := self.expressions) is not None:
            texts.append(own.configure + own.write + own.read)
        return sum([_ENTRY_BYTES + len(each.encode()) for each in texts])


NO_PERMISSIONS: Final = VhostPermissions()


# --- what operations need ---
def required_permissions(action: Action, name: str, *, is_first: bool = True) -> tuple[Need, ...]:
    """Return the RabbitMQ permissions that an action needs on `name`, or () if no permission pattern can allow it.

    An action can involve several resources. `is_first` means that `name` is the queue itself, rather than a redrive's
    target or a binding's routing key.
    """
    if action in QUEUE_ACTIONS:
        if action is Action.REDRIVE_QUEUE:
            return (("read", name), _WRITE_DEFAULT) if is_first else (_WRITE_DEFAULT,)
        return (("read", name),)
    if action in KEY_ACTIONS:
        return (_WRITE_DEFAULT,)
    if action in (Action.CREATE_QUEUE, Action.DELETE_QUEUE):
        return (("configure", name),)
    if action in (Action.ADD_ROUTING_KEY, Action.DELETE_ROUTING_KEY):
        return (("write" if is_first else "read", name),)
    return ()


def permissions_to_publish(exchange: str) -> tuple[Need, ...]:
    """Return the permissions required to publish."""
    return (("write", exchange or BY_QUEUE_NAME),)


def permissions_to_bind(source: str, destination: str) -> tuple[Need, ...]:
    """Return the permissions required to add or remove a binding."""
    return ("write", destination), ("read", source)


def permissions_to_forward(source: str, exchange: str) -> tuple[Need, ...]:
    """Return the permissions required to set a dead-letter exchange or an alternate exchange."""
    return ("read", source), *permissions_to_publish(exchange)


# --- matching ---
def matches(expression: str, name: str) -> bool:
    """Return whether a valid permission regex matches a name. Only `.*` matches an overlong name."""
    return expression == EVERYTHING or (
        len(name) <= limits.QUEUE_NAME_BYTES_MAX and _search(expression or NOTHING, name)
    )


_search: Final = lru_cache(maxsize=_CACHED_RESULTS_MAX)(search)
forget_results: Final = _search.cache_clear  # Otherwise the cache would keep replaced expressions alive.


def escape_name(name: str) -> str:
    """Return an expression that matches the name literally."""
    return "".join(f"\\{each}" if each.isascii() and not each.isalnum() else each for each in name)


def expand_topic_variables(topic: TopicExpressions, user: str) -> TopicExpressions:
    """Substitute the regex-escaped names for `{username}` and `{vhost}` in topic permissions."""
    user, vhost = escape_name(user), escape_name(topic.vhost_name)
    write, read = (each.replace("{username}", user).replace("{vhost}", vhost) for each in (topic.write, topic.read))
    return TopicExpressions(write, read, topic.vhost_name)


def check_permission_regexes(expressions: Expressions) -> None:
    """Raise a ValueError with the cause unless the configure, write and read patterns are all valid."""
    for access in Expressions.__struct_fields__:
        _check_regex(access, getattr(expressions, access), WEIGHT_MAX)


def check_topic_regexes(topic: TopicExpressions, user: str) -> None:
    """Like `check_permission_regexes`, for the topic permissions of a user."""
    _check_size("write", topic.write)
    _check_size("read", topic.read)
    expanded = expand_topic_variables(topic, user)
    _check_regex("write", expanded.write, limits.TOPIC_EXPRESSION_WEIGHT_MAX)
    _check_regex("read", expanded.read, limits.TOPIC_EXPRESSION_WEIGHT_MAX)


def _check_size(access: str, expression: str) -> None:
    if (size := len(expression.encode())) > limits.EXPRESSION_BYTES_MAX:
        raise ValueError(f"{access} pattern of {size} bytes exceeds the limit of {limits.EXPRESSION_BYTES_MAX}")


def _check_regex(access: str, expression: str, weight_max: int) -> None:
    _check_size(access, expression)
    try:
        compile_pattern(expression, weight_max)
    except ValueError as error:
        raise ValueError(f"{access} is not a valid regular expression: {error}") from error
