"""Log lines for messages that are removed without an ack."""

import pytest
from structlog.testing import capture_logs

from sybline.state_machine.queues.losses import Loss
from sybline.telemetry import losses as losses_module
from sybline.telemetry.losses import LOSS_LINES_MAX, log_loss_counts, log_message_losses


def test_message_over_its_delivery_limit_logs_a_warning_and_a_purge_logs_at_info_level() -> None:
    with capture_logs() as lines:
        log_loss_counts({Loss("orders", "delivery_limit", "orders-dlq"): 3, Loss("orders", "purged"): 2}, {})
    event = {"event": "messages_left_without_ack", "queue": "orders"}
    assert lines == [
        {**event, "log_level": "warning", "reason": "delivery_limit", "messages": 3, "moved_to": "orders-dlq"},
        {**event, "log_level": "info", "reason": "purged", "messages": 2},
    ]


def test_log_line_for_purged_messages_names_the_virtual_host_unless_it_is_the_default() -> None:
    with capture_logs() as lines:
        log_loss_counts({Loss("orders", "purged", vhost=number): 9 - number for number in range(3)}, {0: "", 1: "shop"})
    assert [line.get("vhost") for line in lines] == [None, "shop", "(deleted)"]


def test_dropped_message_counts_beyond_the_log_line_limit_are_summed_in_one_line() -> None:
    losses = {Loss(f"q{number}", "delivery_limit"): number + 1 for number in range(LOSS_LINES_MAX + 5)}
    with capture_logs() as lines:
        log_loss_counts(losses, {})
    assert len(lines) == LOSS_LINES_MAX + 1
    assert lines[-1]["messages"] == 1 + 2 + 3 + 4 + 5
    assert sum(line["messages"] for line in lines) == sum(losses.values())


async def test_expired_messages_are_logged_in_aggregate_and_delivery_limit_removals_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(losses_module, "LOSS_LOG_S", 0.001)
    monkeypatch.setattr(losses_module, "ROUTINE_LOG_S", 0.003)
    rounds = [{Loss("q", "expired"): 2, Loss("q", "delivery_limit"): 1}] * 4  # the first is dropped
    with capture_logs() as lines, pytest.raises(IndexError):
        await log_message_losses(rounds.pop, dict)
    assert [(line["reason"], line["messages"]) for line in lines] == [*[("delivery_limit", 1)] * 3, ("expired", 6)]


def test_unroutable_dead_letter_logs_a_warning() -> None:
    with capture_logs() as lines:
        log_loss_counts({Loss("retries", "unroutable"): 1}, {})
    assert [(line["log_level"], line["reason"]) for line in lines] == [("warning", "unroutable")]
