"""Takes many due entries through each step together, so that none waits for a commit or a save (ADR-0057)."""

import logging
from collections.abc import Sequence
from typing import Any, Final

from sybline.celery.application.senders.batches import open_batch
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.application.senders.pipeline import Pipeline, serialize
from sybline.celery.beat.runner import EntryRunner, PlannedRun
from sybline.celery.beat.sending import TIMEOUT_S
from sybline.jobs.schedule_headers import SCHEDULE_HEADER

ENTRIES_MAX: Final = 1_000  # They must be sent and saved before their claims expire.
_SAVED_TOGETHER: Final = 100
_CLAIM_ROUNDS: Final = 5
log = logging.getLogger(__name__)


def send_burst(scheduler: Any, due: Sequence[EntryRunner]) -> bool:
    """Return whether there was no error. An entry that needs more than its usual steps stays due."""
    try:
        runs = [run for runner in due if (run := runner.plan_run()) is not None]
        _send(scheduler, _claim(scheduler, runs))
    except Exception as error:  # noqa: BLE001 - whatever has ended the burst, each entry gets its own try
        scheduler.recover_or_exit()
        log.warning("beat: Sending the remaining entries one by one: %r", error)
        for runner in due:  # They start anew from the broker's records, where an unfinished run still has its claim.
            del scheduler.entry_runners[runner.key]
        return False
    return True


def _send(scheduler: Any, runs: list[PlannedRun]) -> None:
    try:
        with open_batch(scheduler.app, is_group=True, producer=scheduler.producer) as batch, batch.sending():
            batch.required_header = SCHEDULE_HEADER  # No claim would bring back a task of a signal's receiver.
            for run in runs:
                run.runner.send_planned(run)
    except Exception as error:  # A second try of a stored task is a duplicate, and nobody would count that run.
        if (report := getattr(error, "batch_report", None)) is not None:
            failed = {each.id for each in (*report.rejected, *report.unconfirmed)}
            _finish(scheduler, [x for x in runs if x.results and failed.isdisjoint(each.id for each in x.results)])
        raise
    _finish(scheduler, runs)


def _finish(scheduler: Any, runs: list[PlannedRun]) -> None:
    """Save the runs whose tasks have their confirms, and end their claims."""
    for first in range(0, len(runs), _SAVED_TOGETHER):
        sent = runs[first : first + _SAVED_TOGETHER]
        scheduler.save_runs([each.runner.record.entry for each in sent])
        _publish(scheduler, sent, [each.runner.finish_planned(each) for each in sent])


def _claim(scheduler: Any, runs: list[PlannedRun]) -> list[PlannedRun]:
    """Return the runs that this scheduler has claimed. A denial also hits the claims after it in the same commit."""
    claimed = []
    for _ in range(_CLAIM_ROUNDS):
        denied = _publish(scheduler, runs, [each.claim for each in runs])
        claimed += [run for number, run in enumerate(runs) if number not in denied]
        runs = [run for number, run in enumerate(runs) if number in denied and number - 1 in denied]
    return claimed


def _publish(scheduler: Any, runs: Sequence[PlannedRun], headers: Sequence[dict[str, Any]]) -> set[int]:
    """Publish the headers of each run, and return the positions of those that the broker has denied."""
    producer, denied = scheduler.producer, set[int]()
    pipeline = Pipeline(producer, scheduler.app.amqp.sybline_producers, TIMEOUT_S)
    # A denial follows the confirms of all earlier publishes, and precedes its own.
    usual, producer.on_return = producer.on_return, lambda *_: denied.add(len(pipeline.confirmed))
    try:
        for number, (run, each) in enumerate(zip(runs, headers, strict=True)):
            options = {"headers": each, "correlation_id": str(number), **run.runner.record.route}
            serialize(request := OutgoingTask(run.runner.record.entry.name, {}, body="", options=options))
            pipeline.add(request)
        pipeline.flush()
    finally:
        producer.on_return = usual
        pipeline.abort()  # After the confirms, this does nothing.
    return denied
