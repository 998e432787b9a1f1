"""What `sybline restore` says about messages that expire."""

from sybline.backup.expiring import describe_expiring_messages
from sybline.state_machine.timing.suspension import ExpiringMessageCount


def describe(*causes: str) -> list[str]:
    found = [ExpiringMessageCount("", "q", cause, 2) for cause in causes]
    return list(describe_expiring_messages(found, is_suspended=False))


def test_queue_expiry_is_reported_as_a_risk() -> None:
    by_ttl, by_queue_expiry, warning = describe("TTL", "queue expiry")
    assert by_ttl == "queue q: 2 messages due for deletion by TTL"
    assert by_queue_expiry == "queue q: 2 messages due for deletion by queue expiry, if the queue stays unused"
    assert warning.startswith("warning: 4 messages may expire once the member runs")


def test_overdue_messages_are_reported_as_a_certain_loss() -> None:
    assert describe("TTL", "retention")[-1].startswith("warning: 4 messages will expire once the member runs")
