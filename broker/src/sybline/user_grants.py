"""The short grants of a SyblineUser and of `sybline users`, and the permissions of a role that they stand for."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

_PUBLISH: Final = ("SubmitMessage", "SubmitBatchedMessages")
_CONSUME: Final = ("GetMessages", "Ack", "BatchAck")
ACTIONS: Final = {  # by grant
    "publish": _PUBLISH,
    "consume": _CONSUME,
    "manage": ("PeekQueue", "PurgeQueue", "RedriveQueue"),
    "configure": ("CreateQueue", "DeleteQueue", "AddRoutingKey", "DeleteRoutingKey"),
}
CELERY: Final = "celery"
# Those of remote control and of events, with Celery's default names. Over sybline://, the queues have a prefix.
_CELERY_EXCHANGES: Final = ("celery.pidbox", "reply.celery.pidbox", "celeryev")
_CELERY_QUEUES: Final = ("*.celery.pidbox", "celeryev.*", "temporary/*.celery.pidbox", "temporary/celeryev.*")


def expand_grants(grants: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the allowed names by action. `grants` has the names by grant, and may have other keys."""
    parts = [(actions, grants[grant]) for grant, actions in ACTIONS.items() if grants.get(grant)]
    allowed: dict[str, list[str]] = {}
    for actions, names in (*parts, *_expand_celery(grants.get(CELERY) or ())):
        for action in actions:
            allowed[action] = list(dict.fromkeys([*allowed.get(action, ()), *names]))
    return allowed


def _expand_celery(queues: Sequence[str]) -> Iterator[tuple[Sequence[str], Sequence[str]]]:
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
