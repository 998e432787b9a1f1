"""How a user or a queue is identified across virtual hosts (V-1).

Commands, replies and per-vhost tables use plain names; only cluster-wide tables use these qualified names. In the
default virtual host the qualified name equals the plain one, so data from before virtual hosts needs no migration.
"""

from functools import lru_cache
from typing import Final, NewType

from sybline import limits
from sybline.util.names import shorten_name

DEFAULT_VHOST: Final = 0
QueueKey = NewType("QueueKey", str)  # Identifies a queue in the cluster. It is never shown.
TOKEN_ACCOUNT_PREFIX: Final = "oidc:"  # noqa: S105 - a name, not a secret
_MARK: Final = "\0"  # No queue has this in its name.


def queue_key(vhost: int, name: str) -> QueueKey:
    """Return a queue's name qualified by its virtual host. No client-supplied name can collide across virtual hosts."""
    return QueueKey(f"{_MARK}{vhost}{_MARK}{name}" if vhost or name[:1] == _MARK else name)


def job_history_key(vhost: int, name: str) -> QueueKey:
    """Return the key of the stream with a queue's job history. No name gives `queue_key` this result."""
    return QueueKey(f"{_MARK}+{vhost}{_MARK}{name}")


def name_of(key: QueueKey) -> str:
    """Return the plain queue name from a name that is qualified by its virtual host."""
    return key.split(_MARK, 2)[2] if key[:1] == _MARK else key


def vhost_of(key: QueueKey) -> int:
    """Return the virtual host of a qualified queue name."""
    return int(key.split(_MARK, 2)[1]) if key[:1] == _MARK else DEFAULT_VHOST


def principal_of(user: str, vhost: int) -> str:
    """Return `user/vhost`, or just `user` in the default virtual host. User names cannot contain a slash."""
    return f"{user}/{vhost}" if vhost else user


@lru_cache(maxsize=limits.CACHED_PRINCIPALS_MAX)  # Every message needs this several times on every member.
def split_principal(principal: str) -> tuple[str, int]:
    """Return the user and the virtual host. This is the inverse of `principal_of`."""
    user, slash, vhost = principal.partition("/")
    return user, int(vhost) if slash else DEFAULT_VHOST


def token_user_name(account: str, index: int) -> str:
    """Return `account:index`, the name of the temporary user for a JWT login at this log index.

    Stored user names cannot contain a colon.
    """
    return f"{account}:{index}"


def account_of(user: str) -> str:
    """Strip the `:index` suffix from the name of a JWT login's temporary user (J-2). Other names are unchanged."""
    return user.rpartition(":")[0] if user.count(":") == 2 else user


def holding_queue_name(exchange: str) -> str:
    """Return the name of the queue for a delayed exchange."""
    return shorten_name(limits.HOLDING_QUEUE_PREFIX + exchange, limits.QUEUE_NAME_BYTES_MAX)
