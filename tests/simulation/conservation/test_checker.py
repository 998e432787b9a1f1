"""The checker finds each way in which state version 3 loses messages, and accepts what the present version does."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from sybline.state_machine import commands, versions
from sybline.state_machine.commands import AnyCommand, DeliveryOptions, EnqueueFrame, EnqueueRun
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.replies import AnyReply, Rejected
from sybline.state_machine.results.table import hash_key
from tests.simulation.broker import CALLER, TOKEN
from tests.simulation.conservation.observer import Observer
from tests.simulation.conservation.steps import LOST, MISCOUNTED, STUCK, UNEXPECTED, Finding
from tests.simulation.random_users import declare_over_amqp
from tests.simulation.simulation import simulate
from tests.support.replicas import FOR_EVER_MS, LEASE_MS, PASSWORD, START_MS, frame, header_set, positions_of, ranges_of


class Script:
    """A state machine under the checker."""

    def __init__(self, version: int) -> None:
        self.machine, self.now_ms = StateMachine(), START_MS
        self._arguments: dict[str, dict[str, Any]] = {}
        self._observer = Observer(self._arguments, Counter())
        self.do(commands.RaiseVersion(version))
        self.do(commands.BootstrapAdmin(CALLER.user, PASSWORD))
        epoch = self.machine.credential(CALLER.user).epoch
        self.do(commands.OpenSession(CALLER.user, epoch, TOKEN, CALLER.consumer, FOR_EVER_MS))

    def do(self, command: AnyCommand, *, instead: AnyCommand | None = None) -> AnyReply:
        """Apply a command. With `instead`, the broker does something else than the user has asked for."""
        reply = self.machine.apply(Meta(self.machine.applied_index + 1, 1, self.now_ms), instead or command)
        assert not isinstance(reply, Rejected), reply
        self._observer.applied(self.machine, command, reply)
        return reply

    def create(self, name: str, size: int = 100, *, key: str = "", has_own: bool = False, **features: Any) -> None:
        self.do(commands.DeclareQueue(CALLER, name, key or name, size, -1, has_own, features=QueueFeatures(**features)))

    def declare(self, name: str, arguments: dict[str, Any]) -> None:
        self._arguments[name] = arguments
        self.do(declare_over_amqp(CALLER, name, arguments))

    def publish(self, key: str, count: int = 1, exchange: str = "", **marks: Any) -> None:
        runs, bodies = (EnqueueRun(0, count, 1),), memoryview(bytes(count))
        self.do(
            EnqueueFrame(
                CALLER, (key,), runs, bodies, exchanges=(exchange,), delivery_options=(DeliveryOptions(**marks),)
            )
        )

    def lease_all(self, queue: str) -> tuple[commands.PositionRange, ...]:
        return ranges_of(positions_of(self.do(commands.LeaseMessages(CALLER, queue, 100, 10**6, LEASE_MS))))

    def reject_all(self, queue: str) -> None:
        self.do(commands.Reject(CALLER, queue, self.lease_all(queue)))

    def tick(self, after_ms: int) -> None:
        self.now_ms += after_ms
        for _ in range(3):
            if (command := self._observer.supply_keys(self.machine)) is not None:
                self.do(command)
            self.do(commands.Tick())


def dead_letters_meet_a_full_target(script: Script) -> None:
    script.declare("failures", {"x-max-length": 1, "x-overflow": "reject-publish"})
    script.declare("jobs", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failures"})
    script.publish("jobs", 3)
    script.reject_all("jobs")


def a_delay_queue_expires_with_overdue_jobs(script: Script) -> None:
    script.create("jobs")
    script.create("delay", message_ttl_ms=1_000, expires_ms=2_000, dead_letter_routing_key="jobs")
    script.publish("delay", 3)
    script.tick(3_000)


def a_redrive_meets_a_full_queue(script: Script) -> None:
    script.create("jobs", has_own=True)
    script.create("latest", 2, overflow="drop_oldest")
    script.publish("jobs", 3)
    script.publish("latest", 2)
    script.reject_all("jobs")
    script.do(commands.Redrive(CALLER, "jobs-dlq", 3, "latest"))


def dead_letters_name_a_queue_with_another_key(script: Script) -> None:
    script.create("failures", key="shop.failures")
    script.declare("jobs", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failures"})
    script.publish("jobs")
    script.reject_all("jobs")


def urgent_messages_of_a_group_overflow(script: Script) -> None:
    script.create("jobs", 4, overflow="drop_oldest", max_priority=9)
    script.publish("jobs", 4, priority=1)
    for _ in range(3):
        script.publish("jobs", priority=9, group="g")


def a_dead_letter_exchange_is_added_later(script: Script) -> None:
    for exchange, queue in (("events", "billing"), ("failed", "failures")):
        script.do(commands.DeclareExchange(CALLER, exchange, "topic"))
        script.create(queue)
        script.do(commands.AddBinding(CALLER, exchange, "orders.#", queue))
    script.publish("orders.created", exchange="events")
    script.do(commands.ConfigureQueue(CALLER, "billing", 100, -1, 0, QueueFeatures(dead_letter_exchange="failed")))
    script.reject_all("billing")
    script.tick(1)


def a_binding_with_other_arguments_is_removed(script: Script) -> None:
    script.do(commands.DeclareExchange(CALLER, "events", "fanout"))
    script.create("jobs")
    script.do(commands.AddBinding(CALLER, "events", "", "jobs"))
    unbind = commands.RemoveBinding(CALLER, "events", "", "jobs", arguments=b"other")
    # Before version 4, the listener cannot pass the arguments on.
    script.do(unbind, instead=replace(unbind, arguments=None) if script.machine.version < 4 else None)
    script.publish("any", exchange="events")


@pytest.mark.parametrize(
    ("case", "kind"),
    [
        (dead_letters_meet_a_full_target, LOST),
        (a_delay_queue_expires_with_overdue_jobs, LOST),
        (a_redrive_meets_a_full_queue, LOST),
        (dead_letters_name_a_queue_with_another_key, LOST),
        (urgent_messages_of_a_group_overflow, LOST),
        (a_dead_letter_exchange_is_added_later, STUCK),
        (a_binding_with_other_arguments_is_removed, LOST),
    ],
)
def test_known_message_loss_is_detected_in_state_version_3_and_fixed_in_the_current_one(
    case: Callable[[Script], None], kind: str
) -> None:
    with pytest.raises(Finding) as found:
        case(Script(3))
    assert found.value.kind == kind
    case(Script(versions.KNOWN))


def test_message_removal_missing_from_the_queue_counters_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    script = Script(versions.KNOWN)
    script.create("jobs", message_ttl_ms=50)
    script.publish("jobs")
    counters, listed = script.machine.queue("jobs").counters, script.machine.queue_stats
    monkeypatch.setattr(script.machine, "queue_stats", lambda: (replace(each, counters=counters) for each in listed()))
    with pytest.raises(Finding) as found:
        script.tick(50)
    assert found.value.kind == MISCOUNTED


def test_dropping_a_message_whose_unique_key_is_free_is_detected() -> None:
    script = Script(versions.KNOWN)
    script.create("jobs", unique_until="ack")
    headers = (join_headers([(1, header_set({"x-deduplication-header": key}))]) for key in "uv")
    first, other = (frame(CALLER, ("jobs", b""), headers=each) for each in headers)
    script.do(first)
    script.do(first)
    with pytest.raises(Finding, match="its key was free"):
        script.do(other, instead=first)


def test_results_enter_no_queue_and_cancelling_another_job_is_detected() -> None:
    script = Script(versions.KNOWN)
    script.create("jobs")
    write = commands.ResultWrite("jobs", hash_key(0, "job"), 3, 1_000, 0, False, b"", 0)
    script.do(commands.StoreResults(CALLER, ("",), (EnqueueRun(0, 1, 1),), memoryview(b"x"), results=(write,)))
    script.publish("jobs", 3)
    found = (commands.FoundJob("jobs", each.position, b"", False) for each in script.machine.peek("jobs", 0))
    first, second, third = (commands.CancelJobs(CALLER, (each,), (), False) for each in found)
    script.do(first)
    with pytest.raises(Finding, match=LOST):
        script.do(second, instead=third)


def test_replacing_a_message_with_another_key_is_detected() -> None:
    script = Script(versions.KNOWN)
    script.create("jobs")
    sets = (header_set({"x-deduplication-header": key, "x-unique-replace": True}) for key in "uv")
    first, other = (frame(CALLER, ("jobs", b""), headers=join_headers([(1, each)])) for each in sets)
    script.do(first)
    script.do(first)
    with pytest.raises(Finding, match=LOST):
        script.do(other, instead=first)


@pytest.mark.parametrize(("is_paused", "kind"), [(False, STUCK), (True, UNEXPECTED)])
def test_group_that_is_held_or_served_against_its_limits_is_detected(is_paused: bool, kind: str) -> None:
    script = Script(versions.KNOWN)
    script.create("jobs")
    changes = [commands.ChangeGroups(CALLER, "jobs", (("g", (("paused", each),)),)) for each in (False, True)]
    script.do(changes[is_paused], instead=changes[not is_paused])
    with pytest.raises(Finding, match=kind):  # noqa: PT012 - each kind is found at another step
        script.publish("jobs", group="g")
        script.reject_all("jobs")


@pytest.mark.slow
def test_random_simulations_find_message_loss_in_state_version_3() -> None:
    violations = (simulate("conservation", seed, state_version=3).violation for seed in range(40))
    assert any(each is not None and each.kind == LOST for each in violations)


def test_dead_letter_reaches_each_of_its_targets_when_that_has_room() -> None:
    script = Script(versions.KNOWN)
    for queue, size in (("free", 9), ("first", 1), ("last", 1)):
        script.create(queue, size)
        script.do(commands.Bind(CALLER, queue, "failed"))
        script.publish(queue)
    script.create("jobs", dead_letter_routing_key="failed")
    script.publish("jobs")
    script.reject_all("jobs")
    for queue in ("first", "last"):
        assert len(list(script.machine.peek("jobs", 0))) == 1
        script.do(commands.Purge(CALLER, queue))
        script.tick(1_000)
    assert [len(list(script.machine.peek(each, 0))) for each in ("jobs", "free", "first", "last")] == [0, 2, 1, 1]


def test_ack_of_one_copy_does_not_settle_another_that_is_parked_for_the_same_queue() -> None:
    script = Script(versions.KNOWN)
    script.create("jobs", dead_letter_routing_key="failed")
    for queue, size in (("free", 9), ("first", 2), ("last", 1)):
        script.create(queue, size)
        script.do(commands.Bind(CALLER, queue, "failed"))
        script.publish(queue)  # The second ack in "first" lets its counter fit a dead letter that was acked at once.
    script.do(commands.Bind(CALLER, "first", "jobs"))
    script.publish("jobs")
    reject = commands.Reject(CALLER, "jobs", script.lease_all("jobs"))
    script.do(commands.ConsumerBatch((reject, commands.Ack(CALLER, "first", script.lease_all("first")))))
    script.tick(1_000)
    assert [len(list(script.machine.peek(each, 0))) for each in ("jobs", "free", "first", "last")] == [1, 2, 1, 1]


def park_for_full_targets(script: Script, count: int, **overflows: str) -> None:
    """Reject jobs whose route has a queue with room, and these queues, each full with a leased message."""
    script.create("jobs", dead_letter_routing_key="failed")
    script.create("free", key="failed")
    for queue, overflow in overflows.items():
        script.create(queue, 1, overflow=overflow)
        script.do(commands.Bind(CALLER, queue, "failed"))
        script.publish(queue)
        script.lease_all(queue)
    script.publish("jobs", count)
    script.reject_all("jobs")


def test_parked_dead_letters_may_pass_through_a_target_that_drops_them_at_once() -> None:
    script = Script(versions.KNOWN)
    park_for_full_targets(script, 3, latest="drop_oldest", last="reject")
    script.tick(LEASE_MS + 1_000)
    assert script.machine.queue("latest").counters.removed == {"overflow": 3}
    script.do(commands.DeleteQueue(CALLER, "last"))
    script.tick(1_000)
    assert not list(script.machine.peek("jobs", 0))


def test_dead_letter_is_not_owed_to_a_new_queue_with_the_name_of_its_deleted_target() -> None:
    script = Script(versions.KNOWN)
    park_for_full_targets(script, 1, first="reject", last="reject")
    script.do(commands.DeleteQueue(CALLER, "first"))
    script.create("first")
    script.do(commands.Purge(CALLER, "last", include_leased=True))
    script.tick(1_000)
    assert [len(list(script.machine.peek(each, 0))) for each in ("jobs", "first", "last")] == [0, 0, 1]


def test_late_ack_may_delete_the_dead_letter_of_its_lease() -> None:
    script = Script(versions.KNOWN)
    script.do(commands.DeclareQueue(CALLER, "jobs", "jobs", 100, 1, True))
    script.publish("jobs")
    leased = script.lease_all("jobs")
    script.tick(LEASE_MS + 1_000)
    assert list(script.machine.peek("jobs-dlq", 0))
    script.do(commands.Ack(CALLER, "jobs", leased))
    assert not list(script.machine.peek("jobs-dlq", 0))


def test_replacement_may_delete_a_requeued_message_whose_delivery_has_freed_its_key() -> None:
    script = Script(versions.KNOWN)
    script.create("jobs")
    marks = ({"x-deduplication-header": "u"}, {"x-deduplication-header": "u", "x-unique-replace": True})
    first, second = (frame(CALLER, ("jobs", b""), headers=join_headers([(1, header_set(each))])) for each in marks)
    script.do(first)
    script.lease_all("jobs")
    script.tick(LEASE_MS + 1_000)
    script.do(second)
    assert script.machine.queue("jobs").counters.removed == {"replaced": 1}
