"""What a caller learns about the tasks of a batch or a group."""

from dataclasses import dataclass, field
from typing import NamedTuple


class BatchTask(NamedTuple):
    """A task of a batch. `position` counts the tasks in the order in which they were sent, from 0."""

    position: int
    id: str
    name: str


@dataclass
class BatchReport:
    """The outcome of a batch, which is complete once its block has ended.

    Of the first `sent` tasks, each that is in neither list was stored or was a duplicate. No later task was sent.

    Attributes:
        sent: The number of tasks that the batch has taken.
        stored: The number of tasks that the broker has confirmed and stored.
        duplicates: The number of tasks that it has dropped for their unique keys.
        rejected: The tasks that are not stored.
        unconfirmed: The tasks that may or may not be stored.
    """

    sent: int = 0
    stored: int = 0
    duplicates: int = 0
    rejected: list[BatchTask] = field(default_factory=list)
    unconfirmed: list[BatchTask] = field(default_factory=list)

    def __str__(self) -> str:
        return (
            f"{self.sent} tasks sent: {self.stored} stored, {self.duplicates} duplicates, "
            f"{len(self.rejected)} rejected, {len(self.unconfirmed)} unconfirmed"
        )
