"""Makes a member's scans take many calls, and fail in the middle."""

from sybline import limits
from sybline.errors import OutcomeUnknown
from sybline.service import scans


def shorten_scans(monkeypatch, *, counted_values):
    """Let each call examine two messages."""
    monkeypatch.setattr(limits, "COUNTED_VALUES_MAX", counted_values)
    for name, value in {"CALL_S": 0, "SLICE_MESSAGES": 2, "_BATCH_MESSAGES_MIN": 1}.items():
        monkeypatch.setattr(scans, name, value)


def lose_second_outcome(api, monkeypatch):
    """Let the second command from now on take effect, although its caller does not learn that."""
    propose, replies = api.log.propose, []

    async def losing(command, **options):
        replies.append(await propose(command, **options))
        if len(replies) == 2:
            raise OutcomeUnknown("the leader has changed")
        return replies[-1]

    monkeypatch.setattr(api.log, "propose", losing)
