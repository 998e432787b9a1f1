"""Turns the reply to a publish, which names routing keys, into the outcome of each message."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from sybline.state_machine.commands import AnyCommand, EnqueueFrame, EnqueueRun
from sybline.state_machine.replies import AnyReply, KeyRejected, PartEnqueued, PartlyEnqueued, Reason, Rejected

_DUPLICATE: Final = Rejected(Reason.DUPLICATE)


def message_outcomes(runs: Iterable[EnqueueRun], reply: PartlyEnqueued) -> Iterator[Rejected | None]:
    """Yield why a queue has not stored each message, or None if all have. A rejection overrides a duplicate."""
    by_key: dict[int, list[KeyRejected]] = {}
    duplicates: dict[int, dict[str, Sequence[Any]]] = {}  # The bounds of their ranges, by key and queue.
    for each in reply.keys:  # The rejection of a key precedes its skips.
        if each.refused.reason is Reason.DUPLICATE:
            duplicates.setdefault(each.key_number, {})[each.refused.subject] = each.refused.values
        else:
            by_key.setdefault(each.key_number, []).append(each)
    seen = Counter[int]()
    for run in runs:
        number = run.key_number
        for at in range(seen[number], seen[number] + run.count):
            dropping = {queue for queue, bounds in duplicates.get(number, {}).items() if bisect_right(bounds, at) % 2}
            missed = (each.refused for each in by_key.get(number, ()) if each.stored <= at)
            # A full queue has not skipped a message that it has dropped as a duplicate.
            yield next((each for each in missed if each.subject not in dropping), _DUPLICATE if dropping else None)
        seen[number] += run.count


def list_rejections(command: AnyCommand, reply: AnyReply) -> Sequence[KeyRejected]:
    """Return the rejected routing keys of a publish that was stored in part, without those of its earlier parts."""
    if isinstance(reply, PartEnqueued) and isinstance(command, EnqueueFrame):
        return next((each.keys for each in reply.rejected if each.sequence == command.sequence), ())
    return reply.keys if isinstance(reply, PartlyEnqueued) else ()
