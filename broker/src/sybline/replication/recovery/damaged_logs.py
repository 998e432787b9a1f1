"""Forced recovery from damaged logs: joins the survivors' intact entries, and fills the gaps between them.

A gap gets the command `LostEntries`, and then no-ops. These differ from the original entries with the same index and
term, which violates Raft's log matching. The result is therefore valid only in a new cluster.
"""

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import groupby
from typing import Final

from sybline import limits
from sybline.replication.calls.codec import UnknownFormat, decode_command, encode_request
from sybline.replication.calls.machine_state import MachineState, verify_checkpoint_loads
from sybline.replication.counters import Counters
from sybline.replication.recovery.inspection import Survivor
from sybline.state_machine import versions
from sybline.state_machine.commands import Command, EndReplay, LostEntries, PutVhost
from sybline.state_machine.machine import StateMachine
from sybline.storage.checkpoints.checkpoint_store import load_saved_state
from sybline.storage.data_directory import DataDirectory
from sybline.storage.files import Files
from sybline.storage.journal import COMMAND, NO_OP, Entry, Journal
from sybline.storage.log.runs import EntryRun, merge_runs, most_up_to_date_log
from sybline.storage.salvage.remains import SalvagedGeneration
from sybline.storage.salvage.startup import plan_local_repair, read_salvageable_generation
from sybline.storage.salvage.store import QuarantinedLogs

_END: Final = encode_request(0, 0, 0, EndReplay())


@dataclass(frozen=True, slots=True)
class MergedLog:
    """The log entries after one survivor's checkpoint, merged from all survivors."""

    runs: tuple[EntryRun, ...]
    gaps: tuple[EntryRun, ...]  # No survivor has these entries. An empty gap joins two terms without proof.

    def mark_gaps(self, vhosts: Mapping[int, int]) -> dict[int, bytes]:
        """Return the command for each gap, by its first index. `vhosts` is as in `count_lost_vhosts`."""
        sizes, term = {gap.first: gap.last + 1 - gap.first for gap in self.gaps}, self.runs[-1].term
        return {
            first: encode_request(0, 0, 0, LostEntries(size, versions.KNOWN, term, vhosts.get(first, 0)))
            for first, size in sizes.items()
            if size > 0
        }


def merge_survivor_logs(chosen: Survivor, survivors: Sequence[Survivor]) -> MergedLog:
    """Merge the survivors' entries into the longest possible log, and record the gaps to fill."""
    runs, gaps = merge_runs(run for each in survivors for run in each.runs), []
    while True:
        log = most_up_to_date_log(chosen.checkpoint, runs)
        end = log[-1].end
        following = next((run for run in runs if run.end > end and run.first > chosen.checkpoint_index), None)
        if following is None:
            break
        before = next((run for run in log if run.last >= following.first - 1), log[-1])
        gaps.append(EntryRun(before.term, min(before.last + 1, following.first), following.first - 1))
        runs = merge_runs(
            [*(run for run in runs if run != following), gaps[-1], following._replace(term_before=before.term)]
        )
    if end.log_index < (committed := max(each.committed for each in survivors)):
        gaps.append(EntryRun(end.term, end.log_index + 1, committed))
    return MergedLog(tuple(log), tuple(gaps))


def write_merged_log(
    files: Files, journal: Journal, log: MergedLog, others: Sequence[Survivor], vhosts: Mapping[int, int]
) -> None:
    """Write the merged log to the journal of the chosen survivor."""
    with _open_sources(files, others) as sources:
        for entry in _read_entries(log, [*journal.salvage.generations.values(), *sources], vhosts):
            if not journal.has_entry(entry.index, entry.term):
                journal.truncate_from(entry.index)
                journal.append([entry])
            if journal.pending_bytes >= limits.APPEND_BYTES_MAX:
                journal.sync()


def list_closing_commands(journal: Journal, log: MergedLog | None) -> list[bytes]:
    """Return the commands that must follow the recovered log: the mark of a gap at its end, and `EndReplay`."""
    marks = [] if log is None else [mark for first, mark in log.mark_gaps({}).items() if first > journal.last]
    # An interrupted recovery has left no gaps, but their marks.
    entries = map(journal.entry, range(journal.checkpoint_index + 1, journal.last + 1))
    return [*marks, _END] if marks or _has_command(entries, LostEntries) else []


def count_lost_vhosts(files: Files, chosen: Survivor, survivors: Sequence[Survivor]) -> dict[int, int]:
    """Return how many virtual hosts each gap has created, by its first index.

    Commands name a virtual host by its number, which one that is created after the gap would otherwise get.
    """
    log, counts, gap = merge_survivor_logs(chosen, survivors), Counter[int](), 0
    if not (marks := log.mark_gaps({})):
        return counts
    with _open_sources(files, survivors) as sources:
        if not _has_command(_read_entries(log, sources, {}), PutVhost):
            return counts
    with _open_replay(files, chosen, survivors, {}) as (state, entries):
        for entry in entries:
            gap, before = entry.index if entry.index in marks else gap, state.machine.next_vhost
            state.apply(entry.index, entry.term, entry.payload)
            if state.machine.next_vhost > before and not _has_command((entry,), PutVhost):
                counts[gap] += state.machine.next_vhost - before
    return counts


def preview_replay(files: Files, chosen: Survivor, survivors: Sequence[Survivor]) -> StateMachine:
    """Return the state with which the recovered member will start. Nothing is written.

    Raises:
        FailStop: a later version of Sybline has written the checkpoint or an entry.
    """
    last = merge_survivor_logs(chosen, survivors).runs[-1]
    with _open_replay(files, chosen, survivors, count_lost_vhosts(files, chosen, survivors)) as (state, entries):
        for entry in entries:
            state.apply(entry.index, entry.term, entry.payload)
        state.apply(last.last + 1, last.term + 1, _END)
    return state.machine


@contextlib.contextmanager
def _open_replay(
    files: Files, chosen: Survivor, survivors: Sequence[Survivor], vhosts: Mapping[int, int]
) -> Iterator[tuple[MachineState, Iterator[Entry]]]:
    """Yield the state in the chosen survivor's checkpoint, and the commands of the merged log after it."""
    with contextlib.ExitStack() as stack:
        saved = None
        if chosen.checkpoint_index:
            with _open_place(files, chosen) as place:
                path = read_salvageable_generation(place)[1].path
                saved = load_saved_state(place.files, path, place.owner, chosen.checkpoint_index)
                stack.callback(saved.close)
        read_page = None if saved is None else saved.page
        state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters(), read_page=read_page)
        if saved is not None:
            state.restore(saved)
        sources = stack.enter_context(_open_sources(files, survivors))
        entries = _read_entries(merge_survivor_logs(chosen, survivors), sources, vhosts)
        yield state, (each for each in entries if each.kind == COMMAND)


@contextlib.contextmanager
def _open_place(files: Files, survivor: Survivor) -> Iterator[DataDirectory]:
    with contextlib.closing(DataDirectory.open_to_read(files, survivor.directory)) as place:
        place.files = plan_local_repair(place).preview()
        yield place


@contextlib.contextmanager
def _open_sources(files: Files, survivors: Iterable[Survivor]) -> Iterator[list[SalvagedGeneration]]:
    with contextlib.ExitStack() as locks:
        sources: list[SalvagedGeneration] = []
        for place in (locks.enter_context(_open_place(files, each)) for each in survivors):
            _, remains = read_salvageable_generation(place, verify_checkpoint_loads)
            sources += (remains, *QuarantinedLogs(place).generations.values())
        yield sources


def _read_entries(log: MergedLog, sources: Sequence[SalvagedGeneration], vhosts: Mapping[int, int]) -> Iterator[Entry]:
    """Yield each entry from the first source that has it, or else what fills its gap."""
    marks = log.mark_gaps(vhosts)
    for run in log.runs:
        fillers = (
            Entry(index, run.term, COMMAND if index in marks else NO_OP, marks.get(index, b""))
            for index in range(run.first, run.last + 1)
        )
        copies = merge(*(source.entries(run) for source in sources), fillers, key=lambda entry: entry.index)
        yield from (next(same) for _, same in groupby(copies, key=lambda entry: entry.index))


def _has_command(entries: Iterable[Entry], kind: type[Command]) -> bool:
    for entry in entries:
        with contextlib.suppress(UnknownFormat):  # The member that applies it reports that.
            if entry.kind == COMMAND and isinstance(decode_command(entry.payload), kind):
                return True
    return False
