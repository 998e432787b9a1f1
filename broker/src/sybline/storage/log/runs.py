"""Merges ranges of intact entries (runs) from several damaged logs into one valid log (ADR-0035). No I/O."""

from collections.abc import Iterable
from typing import NamedTuple

from sybline.storage.log.log_index import EntryId, TermRuns


class EntryRun(NamedTuple):
    """Consecutive entries of one term."""

    term: int
    first: int
    last: int
    term_before: int | None = None  # of the entry before `first`, if that is known

    def has(self, entry: EntryId) -> bool:
        return self.term == entry.term and self.first <= entry.log_index <= self.last

    @property
    def end(self) -> EntryId:
        return EntryId(self.term, self.last)


def runs_by_term(terms: TermRuns, first: int) -> list[EntryRun]:
    """Return the log's entries from index `first` on, as one range per term."""
    found = []
    for term, last in terms.last_entries_of_terms(terms.last):
        if last >= first:
            found.append(EntryRun(term, first, last, terms.term(first - 1)))
            first = last + 1
    return found


def merge_runs(runs: Iterable[EntryRun]) -> list[EntryRun]:
    """Return the same entries in as few runs as possible, ordered by term and index."""
    found: list[EntryRun] = []
    for run in sorted(runs, key=lambda run: (run.term, run.first, run.term_before is None)):
        if found and found[-1].term == run.term and run.first <= found[-1].last + 1:
            found[-1] = found[-1]._replace(last=max(run.last, found[-1].last))
        else:
            found.append(run)
    return found


def subtract_run(runs: Iterable[EntryRun], gap: EntryRun) -> list[EntryRun]:
    """Return the runs without the entries of `gap`."""
    found: list[EntryRun] = []
    for run in runs:
        if run.term == gap.term and run.first <= gap.last and gap.first <= run.last:
            found += (run._replace(last=gap.first - 1), EntryRun(run.term, gap.last + 1, run.last))
        else:
            found.append(run)
    return [run for run in found if run.first <= run.last]


def most_up_to_date_log(base: EntryId, runs: Iterable[EntryRun]) -> list[EntryRun]:
    """Return the most up-to-date log after `base` that consists of these entries, as one run for each term.

    The first run has the term of `base`, and may be empty. Runs of different terms are joined only if the later run's
    `term_before` is the earlier run's term. Adjacent indexes are not enough, because the later leader may have replaced
    the earlier entry.
    """
    reached = {base.term: EntryRun(base.term, base.log_index + 1, base.log_index)}
    for run in merge_runs(runs):
        if (known := reached.get(run.term)) is not None:
            if run.first <= known.last + 1:
                reached[run.term] = known._replace(last=max(known.last, run.last))
        elif run.term_before in reached and base.log_index < run.first <= reached[run.term_before].last + 1:
            reached[run.term] = run
    log = [reached[max(reached)]]
    while (term := log[-1].term_before) is not None:
        log.append(reached[term]._replace(last=log[-1].first - 1))
    return log[::-1]
