"""Permission checks for cancelling jobs (F-27)."""

from msgspec import Struct

from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction, UseAnyJobs, UseJobs
from sybline.state_machine.permissions.subject import Subject, Verdict


class CancelJob(Struct, gc=False):
    """The check for a job: the user may send or run the jobs of its queue, or purge the queue that has it."""

    queue: str
    place: str = ""  # The queue that has its message, if that is delayed or kept as failed in another.

    def check(self, who: Subject) -> Verdict:
        rejected = PerformAction(Action.PURGE_QUEUE, (self.place or self.queue,)).check(who)
        return rejected and UseJobs(self.queue).check(who)


class CancelAnyJob(Struct, gc=False):
    """The check that `CancelJob` can pass for some queue."""

    def check(self, who: Subject) -> Verdict:
        return None if who.may(Action.PURGE_QUEUE) else UseAnyJobs().check(who)
