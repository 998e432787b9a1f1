"""The short grants of a SyblineUser and of `sybline users`, and the permissions of a role that they stand for."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_DELAYED, DRAMATIQ_FAILED

_PUBLISH: Final = ("SubmitMessage", "SubmitBatchedMessages")
_CONSUME: Final = ("GetMessages", "Ack", "BatchAck")
ACTIONS: Final = {  # by grant
    "publish": _PUBLISH,
    "consume": _CONSUME,
    "manage": ("PeekQueue", "PurgeQueue", "RedriveQueue"),
    "configure": ("CreateQueue", "DeleteQueue", "AddRoutingKey", "DeleteRoutingKey"),
}
CELERY: Final = "celery"
DRAMATIQ: Final = "dramatiq"
# These two add to the grant for Celery, and reach beyond its queues.
CELERY_DIRECT: Final = "celeryDirect"
CELERY_EXTRAS: Final = "celeryExtras"
RPC_QUEUES: Final = "<celery-rpc>"  # In a role, it stands for the names of the queues of `rpc://` results.
# Such a name is a name-based UUID, which identifies a thread.
RPC_QUEUE_NAME: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[35][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")
REPLACE_MARK: Final = "<replace>"  # Before a name under PurgeQueue, it lets the queue's workers replace jobs (F-23).
_DECLARE: Final = ("CreateQueue", "AddRoutingKey")
_Part: TypeAlias = tuple[Sequence[str], Sequence[str]]  # Actions, and the names on which they are allowed.
EXTRAS: Final[Mapping[str, _Part]] = {
    "rpc": ((*_DECLARE, *_PUBLISH, *_CONSUME, "DeleteQueue"), (RPC_QUEUES,)),
    "delayed-delivery": ((*_DECLARE, *_PUBLISH), ("celery_delayed_*",)),
}
_DIRECT_EXCHANGE: Final = "C.dq2"
_PAIRS_CHARACTERS_MAX: Final = 6_000  # Their number is quadratic, and a role has a largest size.
_NAMES_BYTES_MAX: Final = limits.ROLE_DOCUMENT_BYTES_MAX - limits.KIB  # The rest is for the role's name and actions.
# Those of remote control and of events, with Celery's default names. Over sybline://, the queues have a prefix.
_CELERY_EXCHANGES: Final = ("celery.pidbox", "reply.celery.pidbox", "celeryev")
_CELERY_QUEUES: Final = ("*.celery.pidbox", "celeryev.*", "temporary/*.celery.pidbox", "temporary/celeryev.*")


def expand_grants(grants: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the allowed names by action. `grants` has the names by grant, and may have other keys."""
    parts: list[_Part] = [(actions, grants[grant]) for grant, actions in ACTIONS.items() if grants.get(grant)]
    parts += _expand_celery(grants.get(CELERY) or ())
    parts += _expand_direct(grants.get(CELERY_DIRECT) or ())
    parts += [EXTRAS[name] for name in grants.get(CELERY_EXTRAS) or ()]
    parts += _expand_dramatiq(grants.get(DRAMATIQ) or ())
    # The additions are left out if they make the role too large, so that a stored SyblineUser still applies.
    allowed = _merge([*parts, *_expand_celery_additions(grants.get(CELERY) or ())])
    size = sum(len(json.dumps(",allow:".join(names))) for names in allowed.values())
    return allowed if size <= _NAMES_BYTES_MAX else _merge(parts)


def _merge(parts: Sequence[_Part]) -> dict[str, list[str]]:
    allowed: dict[str, list[str]] = {}
    for actions, names in parts:
        for action in actions:
            allowed[action] = list(dict.fromkeys([*allowed.get(action, ()), *names]))
    return allowed


def _expand_celery(queues: Sequence[str]) -> Iterator[_Part]:
    if not queues:
        return
    # Celery gives a queue an exchange and a routing key of the same name. A prefix covers those already.
    keys = [f"{each}/{each}" for each in queues if not each.endswith("*")]
    keys += [f"{each}/*" for each in _CELERY_EXCHANGES]
    yield _PUBLISH, [*queues, *keys]
    yield _CONSUME, [*queues, *_CELERY_QUEUES]
    yield ("CreateQueue",), [*queues, *_CELERY_QUEUES, *_CELERY_EXCHANGES]
    yield ("AddRoutingKey",), [*queues, *_CELERY_QUEUES, *keys]
    yield ("DeleteQueue", "PurgeQueue"), _CELERY_QUEUES


def _expand_celery_additions(queues: Sequence[str]) -> Iterator[_Part]:
    if queues:
        yield ("AddRoutingKey", *_PUBLISH), _without_too_long(_list_pairs(queues))
        yield _allow_replacing(queues)


def _allow_replacing(queues: Sequence[str]) -> _Part:
    return ("PurgeQueue",), _without_too_long(REPLACE_MARK + each for each in queues)


def _without_too_long(names: Iterable[str]) -> list[str]:
    """One name above the limit would have the whole role rejected."""
    return [each for each in names if len(each.encode()) <= limits.QUEUE_NAME_BYTES_MAX]


def _list_pairs(queues: Sequence[str]) -> Iterator[str]:
    """Celery binds those of `task_queues` to the exchange of the default queue, which may be any of them."""
    characters = 0
    for exchange in (each for each in queues if not each.endswith("*")):
        pairs = [f"{exchange}/{key}" for key in queues]
        yield from pairs
        if (characters := characters + len(",allow:".join(pairs))) > _PAIRS_CHARACTERS_MAX:
            return


def _with_suffix(names: Sequence[str], suffix: str) -> list[str]:
    return [each if each.endswith("*") else each + suffix for each in names]


def _expand_direct(nodes: Sequence[str]) -> Iterator[_Part]:
    if nodes:
        yield (*_DECLARE, *_PUBLISH, *_CONSUME), _with_suffix(nodes, ".dq2")
        yield _allow_replacing(_with_suffix(nodes, ".dq2"))
        yield ("CreateQueue",), [_DIRECT_EXCHANGE]
        yield ("AddRoutingKey", *_PUBLISH), [f"{_DIRECT_EXCHANGE}/{each}" for each in nodes]


def _expand_dramatiq(queues: Sequence[str]) -> Iterator[_Part]:
    if queues:
        consumed = [*queues, *_with_suffix(queues, DRAMATIQ_DELAYED)]
        yield ("CreateQueue", *_PUBLISH, *_CONSUME), consumed
        yield _allow_replacing(consumed)
        yield ("CreateQueue",), _with_suffix(queues, DRAMATIQ_FAILED)
