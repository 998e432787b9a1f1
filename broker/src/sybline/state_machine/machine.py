"""The state machine: applies one command and returns one reply, in two phases (C-9).

The first phase validates the command and only reads; an exception there becomes the reply INTERNAL. The second phase
changes the state; an exception there stops the member. A command whose proposer id and sequence number were already
applied gets the cached reply.
"""

from collections.abc import Callable, Container, Generator
from functools import partial
from typing import Any, get_args

from sybline import limits
from sybline.state_machine import batches, commands, versions
from sybline.state_machine.accounts import admin as accounts
from sybline.state_machine.accounts import identity_login, lease_sessions, login, permission_admin, restore
from sybline.state_machine.cancelling.arrivals import note_lineages
from sybline.state_machine.cancelling.orphans import decide_claim_cancelled, list_bodies
from sybline.state_machine.cancelling.reads import CancellationReads
from sybline.state_machine.cancelling.rules import decide_cancel_jobs
from sybline.state_machine.checkpoints import checkpoint
from sybline.state_machine.checkpoints.pages import Capture, PageReader, ReadPage
from sybline.state_machine.checkpoints.slices import Cursor, StateSlice, read_slice
from sybline.state_machine.dedup.outcomes import list_rejections
from sybline.state_machine.gaps import replay
from sybline.state_machine.invariants import check_invariants
from sybline.state_machine.meta import Decision, Meta, TermStart
from sybline.state_machine.owners import owned
from sybline.state_machine.queues import additions, flow_changes, lost_messages, orphans, schedules, waiting_jobs
from sybline.state_machine.queues import admin as queues
from sybline.state_machine.queues.dead_lettering import dead_letters, redrive, unparking, wait_lists
from sybline.state_machine.queues.enqueue import publishing
from sybline.state_machine.queues.leases import acks, endings, held_jobs, renewal, subscriptions
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.queues.routing import exchange_admin
from sybline.state_machine.queues.scanning import ScanReads
from sybline.state_machine.reads.accounts import AccountReads
from sybline.state_machine.reads.delivery import DeliveryReads
from sybline.state_machine.reads.growth import GrowthReads
from sybline.state_machine.reads.inspection import InspectionReads
from sybline.state_machine.reads.order import OrderReads
from sybline.state_machine.reads.results import MessagesInLog
from sybline.state_machine.reads.state import StateReads
from sybline.state_machine.reads.statistics import StatisticsReads
from sybline.state_machine.reads.subscriptions import SubscriptionReads
from sybline.state_machine.reads.waits import WaitReads
from sybline.state_machine.replies import AnyReply, PartEnqueued, PartlyEnqueued, Reason, Rejected, Reply
from sybline.state_machine.results import rules as results
from sybline.state_machine.settings import cluster
from sybline.state_machine.state import State
from sybline.state_machine.streams import job_history
from sybline.state_machine.streams import rules as streams
from sybline.state_machine.streams.reads import StreamReads
from sybline.state_machine.table_shares import find_full_table
from sybline.state_machine.timing import expiry, suspension
from sybline.state_machine.vhosts import admin as vhosts
from sybline.state_machine.vhosts import change_batches, policy_admin
from sybline.state_machine.vhosts.names import QueueKey
from sybline.state_machine.vhosts.previews import ChangePreview
from sybline.util.ranges import Range

Handler = Callable[[State, Meta, Any], Decision]  # Any: the table pairs each type with its handler


# Those that may give a parked dead letter another route. The deletion of a queue does so too, whatever its cause.
_ROUTING_COMMANDS = frozenset(
    (
        commands.DeclareQueue,
        commands.ConfigureQueue,
        commands.AddDeadLetterQueue,
        commands.SetJobDefaults,
        commands.Bind,
        commands.Unbind,
        commands.PutPolicy,
        commands.DeletePolicy,
        *get_args(commands.ExchangeCommand),
    )
)
# These change no permission, binding or queue definition, unless a lease opens a session, which may evict another.
# Every other command empties `State.permitted`.
_TRAFFIC = frozenset(
    (
        commands.Enqueue,
        commands.EnqueueFrame,
        commands.EnqueueNumbered,
        commands.EnqueueBatch,
        commands.ConsumerBatch,
        commands.Ack,
        commands.LeaseMessages,
        commands.RecordJobRuns,
        commands.MergeJobRuns,
        commands.StoreResults,
        commands.ForgetResults,
    )
)


def _execute(state: State, meta: Meta, command: commands.AnyCommand, *, as_usual: bool = False) -> AnyReply:
    """Validate a command, then apply it. Also called for each command of a batch."""
    if state.gaps.replayed_term and not as_usual:
        return replay.execute(state, meta, command, partial(_execute, as_usual=True))
    try:
        decided = _HANDLERS[type(command)](state, meta, command)
    except MemoryError, RecursionError:
        raise  # This error is local to the member, so it must not become a replicated reply.
    except Exception as error:  # noqa: BLE001 - the decide edge: a poison command must not stop the cluster
        state.internal_errors += 1
        decided = Rejected(Reason.INTERNAL, type(error).__name__)
    if isinstance(decided, Reply):
        reply = decided
    else:
        reply = decided()
        if type(command) not in _TRAFFIC or (type(command) is commands.LeaseMessages and command.login):
            state.permitted.clear()
            if state.waits.lists and type(command) in _ROUTING_COMMANDS:
                state.waits.wake(wait_lists.ROUTES)
    if isinstance(reply, (Rejected, PartlyEnqueued, PartEnqueued)):
        _count_table_rejections(state, command, reply)
    caller: commands.Caller | None = getattr(command, "caller", None)
    if caller is not None and state.version >= versions.SESSION_EVICTION:
        state.sessions.mark_used(caller.consumer, state.now_ms)
    return reply


def _count_table_rejections(state: State, command: commands.AnyCommand, reply: AnyReply) -> None:
    rejections = [reply] if isinstance(reply, Rejected) else [key.refused for key in list_rejections(command, reply)]
    state.table_rejections.update(filter(None, map(find_full_table, rejections)))


def _decide(state: State, meta: Meta, command: commands.AnyCommand) -> Decision:
    return _HANDLERS[type(command)](state, meta, command)


def _run_to_completion(slices: Generator[None, None, AnyReply]) -> AnyReply:
    try:
        while True:
            next(slices)
    except StopIteration as end:
        reply: AnyReply = end.value
        return reply


_HANDLERS: dict[type[commands.Command], Handler] = {
    commands.ChangeBatch: partial(change_batches.validate_changes, decide=_decide),  # See `apply_in_slices`.
    commands.EnqueueBatch: partial(batches.decide_enqueue_batch, execute=_execute),
    commands.ConsumerBatch: partial(batches.decide_consumer_batch, execute=_execute),
    commands.Enqueue: publishing.decide_enqueue,
    commands.EnqueueFrame: publishing.decide_enqueue_frame,
    commands.EnqueueMigrated: publishing.decide_enqueue_frame,
    commands.EnqueueNumbered: publishing.decide_enqueue_frame,
    commands.EnqueuePart: publishing.decide_enqueue_frame,
    commands.LeaseMessages: lease_sessions.decide_lease,
    commands.Renew: lease_sessions.decide_renew,
    commands.ResumeConsumer: lease_sessions.decide_resume,
    commands.RenewAll: renewal.decide_renew_all,
    commands.AnnounceConsumers: subscriptions.decide_announce_consumers,
    commands.AnnouncePriority: subscriptions.decide_announce_consumers,
    commands.Subscribe: subscriptions.decide_subscribe,
    commands.Unsubscribe: subscriptions.decide_unsubscribe,
    commands.TakeOverQueue: subscriptions.decide_take_over_queue,
    commands.RenewSubscriptions: subscriptions.decide_renew_subscriptions,
    commands.Ack: acks.decide_ack,
    commands.Nack: acks.decide_nack,
    commands.Reject: acks.decide_reject,
    commands.NackUnsent: acks.decide_nack,
    commands.NackWithError: acks.decide_nack,
    commands.RejectWithError: acks.decide_reject,
    commands.MarkEnding: endings.decide_mark_ending,
    commands.MarkHeld: held_jobs.decide_mark_held,
    commands.FreeUniqueKeys: acks.decide_free_unique_keys,
    commands.Tick: expiry.decide_tick,
    commands.DeclareQueue: queues.decide_declare_queue,
    commands.DeleteQueue: queues.decide_delete_queue,
    commands.CancelByKey: waiting_jobs.decide_cancel_by_key,
    commands.CancelJobs: decide_cancel_jobs,
    commands.ClaimCancelled: decide_claim_cancelled,
    commands.FreeKey: waiting_jobs.decide_free_key,
    commands.ClaimOrphan: orphans.decide_claim_orphan,
    commands.FreeLeasedKey: waiting_jobs.decide_free_leased_key,
    commands.RunNow: waiting_jobs.decide_run_now,
    commands.Reschedule: waiting_jobs.decide_reschedule,
    commands.Purge: queues.decide_purge,
    commands.Redrive: redrive.decide_redrive,
    commands.RouteDeadLetters: unparking.decide_route_dead_letters,
    commands.Bind: queues.decide_bind,
    commands.Unbind: queues.decide_unbind,
    commands.SetQueueAccess: queues.decide_set_queue_access,
    commands.ConfigureQueue: queues.decide_configure_queue,
    commands.AddDeadLetterQueue: additions.decide_add_dead_letter_queue,
    commands.SetJobDefaults: additions.decide_set_job_defaults,
    commands.ChangeQueue: flow_changes.decide_change_queue,
    commands.ChangeGroups: flow_changes.decide_change_groups,
    commands.ChangeSchedule: schedules.decide_change_schedule,
    commands.RunSchedule: schedules.decide_run_schedule,
    commands.SetQueueOwner: owned.decide_set_queue_owner,
    commands.DeleteOwnedQueue: owned.decide_delete_owned_queue,
    commands.DeclareExchange: exchange_admin.decide_declare_exchange,
    commands.ConfigureExchange: exchange_admin.decide_configure_exchange,
    commands.KeepExchange: exchange_admin.decide_keep_exchange,
    commands.DeleteExchange: exchange_admin.decide_delete_exchange,
    commands.AddBinding: exchange_admin.decide_add_binding,
    commands.RemoveBinding: exchange_admin.decide_remove_binding,
    commands.OpenReader: streams.decide_open_reader,
    commands.ReleaseReader: streams.decide_release_reader,
    commands.StoreOffset: streams.decide_store_offset,
    commands.ResetReader: streams.decide_reset_reader,
    commands.DeleteReader: streams.decide_delete_reader,
    commands.Replay: streams.decide_replay,
    commands.RecordJobRuns: job_history.decide_record_job_runs,
    commands.MergeJobRuns: job_history.decide_merge_job_runs,
    commands.StoreResults: results.decide_store_results,
    commands.ForgetResults: results.decide_forget_results,
    commands.SetLowDiskCaps: streams.decide_set_low_disk_caps,
    commands.TrimStream: streams.decide_trim_stream,
    commands.EndGracePeriods: streams.decide_end_grace_periods,
    commands.PutVhost: vhosts.decide_put_vhost,
    commands.DeleteVhost: vhosts.decide_delete_vhost,
    commands.SetClaim: vhosts.decide_set_owner,
    commands.PutPolicy: policy_admin.decide_put_policy,
    commands.DeletePolicy: policy_admin.decide_delete_policy,
    commands.BootstrapAdmin: accounts.decide_bootstrap_admin,
    commands.CreateUser: accounts.decide_create_user,
    commands.DeleteUser: accounts.decide_delete_user,
    commands.ChangePassword: accounts.decide_change_password,
    commands.RenewPasswordHash: accounts.decide_renew_password_hash,
    commands.SetPassword: accounts.decide_set_password,
    commands.CreateRole: accounts.decide_create_role,
    commands.ReplaceRole: accounts.decide_replace_role,
    commands.DeleteRole: accounts.decide_delete_role,
    commands.AssignRole: accounts.decide_assign_role,
    commands.UnassignRole: accounts.decide_unassign_role,
    commands.ChangeRoles: accounts.decide_change_roles,
    commands.SetUserTags: permission_admin.decide_set_user_tags,
    commands.SetPermissions: permission_admin.decide_set_permissions,
    commands.SetTopicPermissions: permission_admin.decide_set_topic_permissions,
    commands.ApplyUser: owned.decide_apply_user,
    commands.ReleaseUser: owned.decide_release_user,
    commands.OpenSession: login.decide_open_session,
    commands.OpenIdentitySession: identity_login.decide_open_identity_session,
    commands.SetIdentities: accounts.decide_set_identities,
    commands.CloseSession: login.decide_close_session,
    commands.EndSessions: login.decide_end_sessions,
    commands.RenewSession: login.decide_renew_session,
    commands.ResetAccess: restore.decide_reset_access,
    commands.DiscardLost: lost_messages.decide_discard_lost,
    commands.RaiseVersion: cluster.decide_raise_version,
    commands.LostEntries: replay.decide_lost_entries,
    commands.EndReplay: replay.decide_end_replay,
    commands.SuspendExpiry: suspension.decide_suspend_expiry,
    commands.ResumeExpiry: suspension.decide_resume_expiry,
    commands.SetClock: cluster.decide_set_clock,
    commands.AdoptSettings: cluster.decide_adopt_settings,
    commands.ChooseSettings: cluster.decide_choose_settings,
}


class StateMachine(
    StateReads,
    DeliveryReads,
    InspectionReads,
    StatisticsReads,
    OrderReads,
    GrowthReads,
    AccountReads,
    SubscriptionReads,
    WaitReads,
    StreamReads,
    ScanReads,
    CancellationReads,
    results.ResultReads,
    suspension.ExpiryReads,
):
    """The broker's replicated state machine. Its state depends only on the committed log entries."""

    def __init__(self) -> None:
        self._state = State()

    def apply(self, meta: Meta, command: commands.AnyCommand) -> AnyReply:
        """Apply one committed command. A duplicate gets the cached reply and changes nothing.

        Raises:
            Exception: a state change failed. The state can no longer be trusted, so the member must stop.
        """
        if type(command) is commands.ChangeBatch:
            return _run_to_completion(self.apply_in_slices(meta, command))
        state = self._state
        state.begin_entry(meta)
        # A duplicate tick is harmless. If its reply were cached, an idle cluster would tick forever to expire it.
        is_numbered = meta.origin != 0 and type(command) is not commands.Tick
        if is_numbered:
            first = state.requests.reply_if_duplicate(meta)
            if first is not None:
                return first
        reply = batches.append_unbatched(state, meta, command) or _execute(state, meta, command)
        if state.cancellations and isinstance(command, commands.Enqueue) and not isinstance(reply, Rejected):
            note_lineages(state, command, meta.index * limits.BATCH_MESSAGES_MAX)
        if state.overflowed:
            dead_letters.dead_letter_overflow(state, batches.count_published(command))
        if is_numbered:
            state.requests.remember(meta, reply, state.now_ms)
        return reply

    def apply_in_slices(self, meta: Meta, batch: commands.ChangeBatch) -> Generator[None, None, AnyReply]:
        """Like `apply`, but yield between steps. Until it ends, do not change, checkpoint or compare the state."""
        state = self._state
        state.begin_entry(meta)
        if meta.origin and (first := state.requests.reply_if_duplicate(meta)) is not None:
            return first
        if state.gaps.replayed_term:
            replay.restore_caller(state, batch)
        reply = yield from change_batches.apply_batch(state, meta, batch, _execute)
        state.permitted.clear()
        if state.overflowed:
            dead_letters.dead_letter_overflow(state, 0)
        if meta.origin:
            state.requests.remember(meta, reply, state.now_ms)
        return reply

    @property
    def version(self) -> int:
        """Return the state version, which determines the commands, fields and rules that apply."""
        return self._state.version

    @property
    def term_starts(self) -> tuple[TermStart, ...]:
        """Return the first command of each recent term, the oldest first."""
        return self._state.term_starts

    def term_id(self, index: int) -> int:
        """Return what tells an applied entry's term from those of other histories, or 0 if it is not among these."""
        for start in reversed(self._state.term_starts):
            if start.index <= index:
                return start.origin ^ start.now_ms
        return 0

    def queue_names(self) -> dict[int, tuple[int, str]]:
        """Return the virtual host and the name of every queue, by its number."""
        return {number: (each.vhost, each.label) for number, each in self._state.numbers.items()}

    def find_messages_in_log_range(self, number: int, bodies: Range) -> MessagesInLog:
        """Return the message ids and stream offsets in a queue whose bodies are in this range of log positions."""
        if number == lost_messages.RESULTS_NUMBER:
            positions = [row.position for row in self._state.results.values_between(*bodies)]
            cancelled = [(at, at + count) for each in list_bodies(self._state, *bodies) for at, count, _ in each]
            return MessagesInLog([(each, each + 1) for each in positions] + cancelled, [])
        if (queue := self._state.numbers.get(number)) is None or not queue.total or queue.last_key < bodies[0]:
            return MessagesInLog([], [])
        offsets = [] if queue.history is None else lost_messages.stream_offsets_in_log_range(queue.history, bodies)
        return MessagesInLog(lost_messages.message_ids_in_log_range(queue, bodies), offsets)

    def check_changes(self, part: commands.ChangeBatch, now_ms: int) -> Rejected | None:
        """Dry-run one part of a batch of configuration changes at this log time, and return its rejection or None."""
        decided = _decide(self._state, Meta(self._state.index + 1, 0, now_ms, 0, 0, 0), part)
        return decided if isinstance(decided, Rejected) else None

    def would_change(self, command: commands.AnyCommand) -> bool:
        """Return whether a command would be accepted now, and is not already as requested."""
        return callable(_decide(self._state, Meta(self._state.index + 1, 0, self._state.now_ms), command))

    def preview_changes(self, batch: commands.ChangeBatch, now_ms: int, grace_ms: int) -> ChangePreview:
        """Preview the effect of a validated batch of configuration changes at this log time, without applying it."""
        return ChangePreview(self._state, batch, now_ms, grace_ms)

    def pop_unacked_removal_counts(self) -> dict[Loss, int]:
        """Return how many messages left their queues without an ack since the last call, for logging."""
        return self._state.losses.pop_counts()

    def take_deleted_queues(self) -> dict[int, QueueCounters]:
        """Return the final counters of the queues that were deleted since the last call; see `DeletedQueues`."""
        return self._state.deleted_queues.pop_counters(self._state.next_number)

    def watch_queues(self, changed: dict[QueueKey, None]) -> bool:
        """From now on, add each queue that changes or is deleted to `changed`. Return False if that was so already."""
        for each in self._state.watchers:
            if each is changed:
                return False
        self._state.watchers.append(changed)
        return True

    def dump(self) -> bytes:
        """Return the state as of the last applied entry as bytes to compare: equal states give equal bytes."""
        return checkpoint.dump(self._state)

    def read_digest_slice(self, start: Cursor) -> StateSlice:
        """Return a bounded slice of the state for comparing replicas. This may read stream index pages from disk."""
        return read_slice(self._state, start)

    def begin_checkpoint(
        self, first_page: int, read_later: ReadPage | None = None, stored: Container[int] | None = None
    ) -> Capture:
        """Start an incremental, copy-on-write checkpoint at the last applied entry. Only one may be in progress.

        New pages are numbered from `first_page`. `read_later` reloads the stream indexes that are evicted from memory
        once saved. `stored`, if given, lists the intact old pages that may be reused.
        """
        return checkpoint.begin_checkpoint(self._state, Capture(first_page, read_later, stored))

    @classmethod
    def load_checkpoint(cls, root: bytes, reader: PageReader) -> "StateMachine":
        """Return the machine that a checkpoint contains.

        Raises:
            checkpoint.UnreadableCheckpoint: this program cannot read it.
        """
        machine = cls()
        machine._state = checkpoint.load_checkpoint(root, reader)
        return machine

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent. For tests and diagnosis."""
        check_invariants(self._state)
