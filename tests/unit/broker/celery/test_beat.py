"""Schedulers on a member whose clock the test moves. tests/frameworks/jobs/test_beats.py has real processes."""

import itertools
import socket
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from celery import Task, beat, signals, uuid
from celery.schedules import crontab, schedule
from kombu import pools

from sybline.celery.application.senders.pipeline import Pipeline
from sybline.celery.beat import scheduler as scheduler_module
from sybline.v1.queues_pb2 import ConfigureScheduleRequest, ForgetScheduleRequest
from tests.support.admin_cli import ask
from tests.support.celery_apps import take_all
from tests.support.clocked_beats import START_MS, Beats, serving_beats
from tests.support.python_client import connect
from tests.support.schedules import occurrence


@pytest.fixture
async def beats():
    async with serving_beats() as made:
        yield made


async def test_new_schedule_sends_nothing_from_the_past_and_each_later_occurrence_once(beats):
    one, other = beats.start(), beats.start()
    assert [await beats.runs_at(10, one), await beats.runs_at(40, one, other)] == [0, 0]
    assert [await beats.runs_at(each, one, other) for each in (59, 60, 100, 121)] == [0, 1, 1, 2]
    assert await beats.runs_at(130, beats.start()) == 2
    assert await beats.runs_at(155, beats.start(period=10)) == 2, "nor does a changed one"


async def test_outage_ends_with_the_latest_occurrence_and_a_short_interruption_with_all(beats, caplog):
    running = beats.start(period=2)
    assert [await beats.runs_at(each, running) for each in (1, 7, 601)] == [0, 3, 4]
    assert caplog.text.count("Giving up the runs of job") == 1
    assert (await beats.runs_at(901, beats.start(period=2)), beats.row().last_run_ms) == (5, START_MS + 900_000)


async def test_occurrence_of_a_debounced_task_is_ready_at_once(beats):
    def job(): ...

    (running := beats.start()).app.task(job, name="job", shared=False, debounce="1h")
    assert [await beats.runs_at(each, running) for each in (10, 60)] == [0, 1]
    assert beats.api.log.machine.queue("celery").ready == 1


async def test_occurrence_is_caught_up_until_the_deadline(beats):
    assert [
        await beats.runs_at(each, beats.start(10_000, beat_cron_starting_deadline=3_600))
        for each in (9_000, 13_500, 23_700)
    ] == [0, 1, 1]
    assert (beats.row().gaps, beats.row().next_ms) == (1, START_MS + 30_000_000)


@pytest.mark.parametrize("skew_s", [3, 86_410, -86_410])
async def test_only_scheduler_is_punctual_despite_its_wrong_clock(beats, skew_s):
    wrong = beats.start(skew_s=skew_s)
    assert [await beats.runs_at(each, wrong) for each in (10, 57, 60, 119, 120)] == [0, 0, 1, 1, 2]


async def test_occurrence_for_a_full_queue_is_sent_again(beats):
    await beats.runs_at(10, running := beats.start())
    async with connect(beats.api) as broker:
        await broker.update_queue("celery", max_messages=1)
        assert [await beats.runs_at(each, running) for each in (60, 120)] == [1, 1]
        await broker.purge("celery")
    assert await beats.runs_at(125, running) == 2


async def test_entry_that_a_running_scheduler_loses_has_no_next_time(beats):
    await beats.runs_at(10, running := beats.start())
    running.schedule.clear()
    assert (await beats.runs_at(60, running), beats.row().next_ms) == (0, 0)


class Own(schedule):
    def is_due(self, last_run_at):
        return super().is_due(last_run_at)


class OwnCrontab(crontab):
    def is_due(self, last_run_at):
        return super().is_due(last_run_at)


async def test_class_with_its_own_is_due_runs_once_and_keeps_its_last_run_through_restarts(beats):
    assert await beats.runs_at(10, one := beats.start(Own(1_000))) == 0
    assert await beats.runs_at(400, one, other := beats.start(Own(1_000))) == 0
    assert [await beats.runs_at(each, one, other) for each in (900, 1_011, 1_401)] == [0, 1, 1]
    assert [await beats.runs_at(each, other, one) for each in (2_010, 2_011)] == [1, 2]
    assert [await beats.runs_at(each, beats.start(Own(1_000))) for each in (3_010, 3_011, 3_012, 9_000)] == [2, 3, 3, 4]
    assert (await beats.runs_at(9_001, one, other), beats.row().gaps) == (4, 0)


@pytest.mark.parametrize("skew_s", [3, 86_410, -86_410])
async def test_class_with_its_own_is_due_runs_once_despite_a_wrong_clock(beats, skew_s):
    both = beats.start(OwnCrontab(), skew_s=skew_s), beats.start(OwnCrontab())
    assert [await beats.runs_at(each, *both) for each in (30, 57, 60, 63, 119, 120)] == [0, 0, 1, 1, 1, 2]


async def test_class_with_its_own_is_due_goes_on_if_the_broker_returns_to_an_older_last_run(beats):
    running = beats.start(Own(100))
    assert [await beats.runs_at(each, running) for each in (10, 111)] == [0, 1]
    await ask(beats.api.address, "Queues.ForgetSchedule", ForgetScheduleRequest(name="celery", schedule="job"))
    async with connect(beats.api) as broker:  # As a restored backup may have it.
        await broker.publish("celery", b"-", headers=occurrence(0, name="job", **{"last-run": START_MS}))
    assert [await beats.runs_at(each, running) for each in (300, 350, 401)] == [2, 2, 3]


async def test_class_that_ignores_its_last_run_makes_all_schedulers_wait(beats):
    class Always(schedule):
        def is_due(self, last_run_at):
            return True, 5

    one, other = beats.start(Always(60)), beats.start(Always(60))
    assert [await beats.runs_at(each, one, other) for each in (1, 3, 6)] == [1, 1, 2]
    assert [await beats.runs_at(each, other, one) for each in (10, 11)] == [2, 3]


async def test_run_that_a_class_reports_only_once_is_sent_until_it_is_confirmed(beats):
    class Twice(schedule):
        left = 2

        def is_due(self, last_run_at):
            self.left -= 1
            return self.left >= 0, 5

    await beats.runs_at(1, running := beats.start(Twice(60)))
    async with connect(beats.api) as broker:
        await broker.update_queue("celery", max_messages=1)
        assert await beats.runs_at(6, running) == 1
        await broker.purge("celery")
    assert await beats.runs_at(9, running) == 2


async def test_latest_run_is_sent_after_any_outage_and_a_run_that_is_given_up_is_logged(beats, caplog):
    month_s = 3_000_000
    assert [await beats.runs_at(each, beats.start(month_s)) for each in (10, 3 * month_s - 10)] == [0, 1]
    assert "Giving up the runs of job" in caplog.text
    assert await beats.runs_at(3 * month_s + 70, beats.start(month_s, beat_cron_starting_deadline=60)) == 1
    assert (beats.row().status(START_MS), "past beat_cron_starting" in caplog.text) == ("missed", True)


class Killed(BaseException):
    pass


class Several(beat.Scheduler):
    """An application's scheduler, which sends a task for each customer."""

    customers, killed_at, applied, is_open = "abc", None, 0, True

    def is_due(self, entry):
        return super().is_due(entry) if self.is_open else (False, 1)

    def apply_entry(self, entry, producer=None):
        self.applied += 1
        for each in self.customers:
            if each == self.killed_at:
                raise Killed
            self.send_task(entry.task, producer=producer, headers={"customer": each})


async def customers_in_queue(beats):
    async with connect(beats.api) as broker, broker.consume("celery") as tasks:
        count = beats.api.log.machine.queue("celery").counters.published
        return "".join([(await anext(tasks)).headers["customer"] for _ in range(count)])


async def test_several_tasks_of_an_occurrence_are_enqueued_once(beats):
    both = beats.start(kind=Several), beats.start(kind=Several)
    assert [await beats.runs_at(each, *both) for each in (10, 60, 90, 120)] == [0, 3, 3, 6]
    assert beats.row().runs == 2


@pytest.mark.parametrize("killed_at", "abc")
async def test_another_scheduler_sends_what_a_killed_one_has_not(beats, killed_at):
    await beats.runs_at(1, killed := beats.start(10, kind=Several))
    killed.killed_at = killed_at
    with pytest.raises(Killed):
        await beats.runs_at(10, killed)
    await beats.runs_at(25, other := beats.start(10, kind=Several))
    assert other.applied == 0
    await beats.runs_at(35, other)
    assert (await customers_in_queue(beats), beats.row().gaps) == ("abc" * 3, 0)


async def test_another_scheduler_takes_over_from_one_whose_code_keeps_raising(beats):
    both = broken, _ = beats.start(kind=Several), beats.start(kind=Several)
    broken.customers = None
    assert [await beats.runs_at(each, *both) for each in (10, 60, 70, 79, 81, 90)] == [0, 0, 0, 0, 3, 3]
    assert broken.applied == 1


async def test_code_that_raises_after_it_has_sent_holds_back_no_later_run(beats, caplog):
    class Reporting(beat.Scheduler):
        def apply_entry(self, entry, producer=None):
            super().apply_entry(entry, producer)
            raise RuntimeError("no metrics")

    running = beats.start(10, kind=Reporting)
    assert [await beats.runs_at(each, running) for each in (1, 10, 20, 30)] == [0, 1, 2, 3]
    assert "no metrics" in caplog.text


async def test_only_scheduler_repeats_code_that_has_raised(beats):
    (running := beats.start(kind=Several)).customers = None
    assert [await beats.runs_at(each, running) for each in (10, 60)] == [0, 0]
    running.customers = "abc"
    assert await beats.runs_at(90, running) == 3


async def test_tasks_that_a_full_queue_has_rejected_follow_the_others(beats):
    await beats.runs_at(10, running := beats.start(kind=Several))
    async with connect(beats.api) as broker:
        await broker.update_queue("celery", max_messages=1)
        assert ([await beats.runs_at(each, running) for each in (60, 65)], running.applied) == ([1, 1], 1)
        await broker.update_queue("celery", max_messages=10)
    await beats.runs_at(70, running)
    assert await customers_in_queue(beats) == "abc"


async def test_occurrence_without_a_task_is_applied_once_and_listed_as_skipping(beats):
    one, other = beats.start(kind=Several), beats.start(kind=Several)
    one.customers = other.customers = ""
    assert [await beats.runs_at(each, one, other) for each in (10, 60, 90)] == [0, 0, 0]
    assert (one.applied + other.applied, beats.row().status(START_MS)) == (1, "skipping")


async def test_removed_entry_is_not_overdue_in_the_queue_that_its_code_has_chosen(beats):
    class Rerouting(beat.Scheduler):
        def apply_entry(self, entry, producer=None):
            self.send_task(entry.task, producer=producer, queue="other")

    await beats.runs_at(10, running := beats.start(kind=Rerouting))
    await beats.runs_at(60, running)
    assert beats.row().status(START_MS + 600_000) == "overdue"
    running.schedule.clear()
    await beats.runs_at(70, running)
    rows = beats.row(), beats.row("other")
    assert [(each.runs, each.status(START_MS + 600_000)) for each in rows] == [(1, "no_next_run")] * 2


async def test_is_due_of_a_subclass_can_hold_back_a_run(beats):
    (running := beats.start(kind=Several)).is_open = False
    assert [await beats.runs_at(each, running) for each in (10, 60, 80)] == [0, 0, 0]
    running.is_open = True
    assert await beats.runs_at(90, running) == 3


async def test_code_of_a_task_runs_only_for_an_occurrence_that_is_enqueued(beats):
    class Locking(Task):
        def apply_async(self, *values, **options):
            locks.append(self)
            return super().apply_async(*values, **options)

    def job():
        pass

    locks, both = [], (beats.start(), beats.start())
    for each in both:
        each.app.task(name="job", base=Locking, shared=False)(job)
    assert [await beats.runs_at(each, *both) for each in (10, 60)] == [0, 1]
    async with connect(beats.api) as broker:  # A scheduler without claims is first.
        await beats.runs_at(120)
        await broker.publish("celery", b"-", headers=occurrence(START_MS + 120_000, START_MS + 180_000, name="job"))
    assert await beats.runs_at(120, *both) == 2
    pause = ConfigureScheduleRequest(name="celery", schedule="job", paused=True)
    await ask(beats.api.address, "Queues.ConfigureSchedule", pause)
    assert (await beats.runs_at(180, *both), len(locks), beats.row().skipped) == (2, 1, 1)


async def test_applications_with_other_entries_do_not_block_each_other(beats):
    both = beats.start(), beats.start(name="other")
    assert [await beats.runs_at(each, *both) for each in (10, 60)] == [0, 2]


async def test_due_entries_are_sent_in_one_cyclic_order_so_that_schedulers_rarely_meet(beats):
    (running := beats.start()).schedule.clear()
    for name in "cadbe":
        running.add(name=name, task="job", schedule=60, options={"headers": {"customer": name}})
    assert [await beats.runs_at(each, running) for each in (10, 60)] == [0, 5]
    assert await customers_in_queue(beats) in "abcde" * 2


def start_batching(beats, monkeypatch):
    """Return a scheduler that sends its five entries as a batch, in their order."""
    monkeypatch.setattr(scheduler_module, "_BATCH_ENTRIES_MIN", 2)
    monkeypatch.setattr(scheduler_module, "random", SimpleNamespace(randrange=lambda _: 0))
    (running := beats.start()).schedule.clear()
    for name in "abcde":
        running.add(name=name, task="job", schedule=60, options={"headers": {"customer": name}})
    return running


async def test_batch_sends_each_entry_once(beats, monkeypatch, caplog):
    monkeypatch.setattr(scheduler_module, "open_batch", opened := Mock(wraps=scheduler_module.open_batch))
    both = start_batching(beats, monkeypatch), start_batching(beats, monkeypatch)
    assert [await beats.runs_at(each, *both) for each in (10, 60, 90, 120)] == [0, 5, 5, 10]
    assert (opened.called, "one by one" in caplog.text) == (True, False)


@pytest.mark.parametrize("has_arrived", [False, True])
@pytest.mark.parametrize("lost", [0, 2, 4])
async def test_unconfirmed_task_of_a_batch_is_enqueued_once(beats, monkeypatch, lost, has_arrived):
    write, numbers = Pipeline._write, itertools.count()

    def lose_connection(pipeline, channel, task):
        if (number := next(numbers)) != lost or has_arrived:
            write(pipeline, channel, task)
        if number == lost:
            task.state = "unconfirmed"
            channel.connection.sock.shutdown(socket.SHUT_RDWR)

    monkeypatch.setattr(Pipeline, "_write", lose_connection)
    running = start_batching(beats, monkeypatch)
    assert [await beats.runs_at(each, running) for each in (10, 60, 61)][-1] == 5
    assert (sorted(await customers_in_queue(beats)), next(numbers) > lost) == (list("abcde"), True)


async def test_rejected_task_of_a_batch_holds_back_no_other(beats, monkeypatch, caplog):
    running = start_batching(beats, monkeypatch)
    (options := running.schedule["c"].options)["headers"]["x-sybline-catch-up"] = "invalid"
    assert [await beats.runs_at(each, running) for each in (10, 60, 61)][-1] == 4
    del options["headers"]["x-sybline-catch-up"]
    assert (await beats.runs_at(65, running), "one by one" in caplog.text) == (5, True)


async def test_invalid_entry_of_a_batch_skips_no_other(beats, monkeypatch):
    (running := start_batching(beats, monkeypatch)).schedule["b"].options["headers"]["weights"] = {1: "a"}
    assert [await beats.runs_at(each, running) for each in (10, 60, 120)] == [0, 4, 8]


async def test_task_that_a_receiver_sends_during_a_batch_is_stored_when_its_call_returns(beats, monkeypatch):
    def audit(**_):
        running.app.send_task("audit", queue="audit")
        stored.append(beats.api.log.machine.queue("audit").ready)

    running, stored = start_batching(beats, monkeypatch), []
    signals.after_task_publish.connect(audit, sender="job")
    beats.callback(signals.after_task_publish.disconnect, audit, sender="job")
    beats.callback(pools.reset)
    assert [await beats.runs_at(each, running) for each in (10, 60)] == [0, 5]
    assert stored == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(("period", "runs"), [(3_600, 1), (crontab(minute=0), 0)])
async def test_deadline_can_be_limited_to_crontabs_as_in_plain_celery(beats, period, runs):
    running = beats.start(period, beat_cron_starting_deadline=60, sybline_deadline_only_for_crontabs=True)
    assert [await beats.runs_at(each, running) for each in (10, 4_000)] == [0, runs]


@pytest.mark.parametrize("period", [60, crontab(), Own(60)], ids=["interval", "crontab", "own is_due"])
def test_scheduler_on_the_memory_transport_sends_each_occurrence_once(period):
    with Beats(None, "memory://") as beats:
        running, sent = beats.start(period, task_default_queue=uuid()), []
        for beats.now_s in (1, 30, 62, 90, 123, 150, 184, 245, 250, 306):
            for _ in range(3):
                running.tick()
            sent.append(len(take_all(running.app)))
    assert sent == [0, 0, 1, 0, 1, 0, 1, 1, 0, 1]


def test_stop_signal_during_a_step_is_not_taken_for_a_lost_connection():
    class Stopped(beat.Scheduler):
        def is_due(self, entry):
            self.close()  # Celery's signal handler does this, and py-amqp then fails to restore its socket's timeout.
            raise OSError("Bad file descriptor")

    with Beats(None, "memory://") as beats, pytest.raises(SystemExit):
        beats.start(kind=Stopped).tick()


def test_class_with_its_own_storage_runs_unchanged_with_a_warning(caplog):
    kind = type("Own", (beat.Scheduler,), {"sync": lambda _: 1})
    with Beats(None, "memory://") as beats:
        assert (type(beats.start(kind=kind)), "Run only one scheduler" in caplog.text) == (kind, True)
