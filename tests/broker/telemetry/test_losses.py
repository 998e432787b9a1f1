"""Log lines for messages that are removed without an ack."""

import pytest
from structlog.testing import capture_logs

from sybline.state_machine.queues.losses import Loss
from sybline.telemetry import losses as losses_module
from sybline.telemetry.losses import LOSS_LINES_MAX, log_losses, write_losses


def test_failed_message_logs_a_warning_with_queue_reason_and_destination() -> None:
    with capture_logs() as lines:
        write_losses({Loss("orders", "delivery_limit", "orders-dlq"): 3, Loss("orders", "purged"): 2}, {})
    event = {"event": "messages_left_without_ack", "queue": "orders"}
    assert lines == [
        {**event, "log_level": "warning", "reason": "delivery_limit", "messages": 3, "moved_to": "orders-dlq"},
        {**event, "log_level": "info", "reason": "purged", "messages": 2},
    ]


def test_loss_in_another_virtual_host_logs_that_virtual_host() -> None:
    with capture_logs() as lines:
        write_losses({Loss("orders", "purged", vhost=number): 9 - number for number in range(3)}, {0: "", 1: "shop"})
    assert [line.get("vhost") for line in lines] == [None, "shop", "(deleted)"]


def test_simultaneous_losses_in_many_queues_share_a_log_line() -> None:
    losses = {Loss(f"q{number}", "delivery_limit"): number + 1 for number in range(LOSS_LINES_MAX + 5)}
    with capture_logs() as lines:
        write_losses(losses, {})
    assert len(lines) == LOSS_LINES_MAX + 1
    assert lines[-1]["messages"] == 1 + 2 + 3 + 4 + 5
    assert sum(line["messages"] for line in lines) == sum(losses.values())


async def test_expiry_and_overflow_are_aggregated_and_failures_are_logged_immediately(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(losses_module, "LOSS_LOG_S", 0.001)
    monkeypatch.setattr(losses_module, "ROUTINE_LOG_S", 0.003)
    rounds = [{Loss("q", "expired"): 2, Loss("q", "delivery_limit"): 1}] * 4  # the first is dropped
    with capture_logs() as lines, pytest.raises(IndexError):
        await log_losses(rounds.pop, dict)
    assert [(line["reason"], line["messages"]) for line in lines] == [*[("delivery_limit", 1)] * 3, ("expired", 6)]


def test_unroutable_dead_letter_logs_a_warning() -> None:
    with capture_logs() as lines:
        write_losses({Loss("retries", "unroutable"): 1}, {})
    assert [(line["log_level"], line["reason"]) for line in lines] == [("warning", "unroutable")]
