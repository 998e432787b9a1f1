"""The table of mutations: each safety rule of the product, and the change of its source that switches it off."""

from sybline.membership import admission, quorums
from sybline.replication.calls import stop_verdict
from sybline.replication.calls.proposals import Proposals
from sybline.replication.calls.reads import Reads
from sybline.replication.raft import core, rules
from sybline.replication.raft.applier import Applier
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.follower import Follower
from sybline.replication.raft.health import DiskTimer, MemberHealth
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.log_exchange import LogExchange
from sybline.replication.raft.log_recovery import LogRecovery
from sybline.replication.raft.member_changes import MemberChanges
from sybline.replication.raft.node import RaftNode
from sybline.replication.raft.repair.holes import MissingEntryRepair
from sybline.replication.raft.repair.peer_copies import PeerCopies
from sybline.replication.raft.repair.repairs import Repairs
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.replication.raft.snapshot_transfer import SnapshotTransfer
from sybline.replication.state_check import StateCheck
from sybline.state_machine import batches
from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.dedup.producers import Producers
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.enqueue import appending
from sybline.storage import files, incremental, snapshot
from sybline.storage.checkpoints import checkpoint
from sybline.storage.checkpoints.checkpoint_store import CheckpointStore
from sybline.storage.checkpoints.page_files import PageFileWriter
from sybline.storage.journal import Journal
from sybline.storage.log import runs
from sybline.storage.log.segment_writer import SegmentWriter
from sybline.storage.log.segmented_log import SegmentedLog
from sybline.storage.salvage import store
from sybline.storage.salvage.startup import Startup
from sybline.storage.vote import VoteFile
from tests.simulation.mutation import Edit, Mutation, off

BROKER = ("product-state",)
DAMAGE = ("damage",)
DAMAGED_LOGS = ("damaged-logs",)
LAST_WRITE = ("damaged last write",)
CATCH_UP = ("catch-up",)
MEMBERS = ("membership", "membership-power", "membership-partitions", "replacement", "grow-shrink")

MUTATIONS: tuple[Mutation, ...] = (
    # --- durability (rules 3 and 5)
    Mutation(
        "a vote is written before it is given",
        off(VoteFile, "_write", "file.write_at(slot * SLOT_BYTES, [data])"),
    ),
    Mutation("a vote is synced before it is given", off(VoteFile, "_write", "file.sync()")),
    Mutation(
        "a candidate stores the vote for itself",
        off(
            Elections,
            "campaign",
            "core.store_term(self._next_term(), core.member)",
            "core.store_term(self._next_term(), None)",
        ),
    ),
    Mutation("the log is synced", off(SegmentWriter, "append", "self._file.sync()")),
    Mutation(
        "a follower answers after its sync",
        off(Follower, "on_append", "core.send_when_synced(peer, reply)", "core.post(peer, reply)"),
    ),
    Mutation(
        "an answer to a heartbeat claims only what is synced",
        off(Follower, "on_append", "min(reply.match, core.journal.durable)", "reply.match"),
    ),
    Mutation(
        "an answer about a checkpoint waits for the sync",
        off(
            Follower,
            "on_chunk",
            "core.send_when_synced(peer, self._chunk_reply(message, 0, m",
            "core.post(peer, self._chunk_reply(message, 0, m",
        ),
        ("needless snapshot",),
    ),
    Mutation(
        "answers wait for the end of the sync, not its beginning",
        off(
            RaftCore,
            "flush",
            "self._syncing, self._awaiting_sync = batch, messages",
            "self._syncing, self._awaiting_sync = batch, []; self._send_held_messages(messages)",
        ),
    ),
    Mutation(
        "a leader counts itself after its sync",
        off(Leadership, "_durable_index", "journal.durable", "journal.last"),
    ),
    Mutation(
        "answers of an older term do not leave any more",
        off(RaftCore, "store_term", "self._outbox, self._awaiting_sync = [], []"),
        ("answer overtaken",),
    ),
    Mutation(
        "a cut lowers what the sync under way promises",
        off(SegmentedLog, "truncate_from", "self._batch.promise = min(self._batch.promise, index - 1)"),
        ("cut while synced",),
    ),
    Mutation(
        "a failed sync ends the member",
        off(RaftCore, "_run_sync", 'raise FailStop(f"the log cannot be synced: {error}") from error'),
        ("disk-errors", "everything"),
    ),
    # --- repairs (ADR-0034)
    Mutation(
        "a repair keeps every intact record",
        off(MissingEntryRepair, "_rewrite_cold_file", "self._files, intact,", "self._files, None,"),
        DAMAGE,
    ),
    Mutation(
        "a repair takes only entries of this history",
        off(PeerCopies, "_is_known_committed", "else is_known", "else True"),
        ("replaced entry offered for a hole",),
    ),
    Mutation(
        "a repair comes before any snapshot",
        off(Journal, "open_intact_snapshot", "self.damage.allows_snapshots", "True"),
        DAMAGE,
    ),
    Mutation(
        "a repair follows a start with missing bodies",
        off(Repairs, "_scan_indexes_for_missing_data", "journal.report_missing_entry(min(missing))"),
        DAMAGE,
    ),
    Mutation(
        "a repair ends with a checkpoint",
        off(Repairs, "_clear_repaired_damage", "yield from self._write_checkpoint()"),
        ("restart after a repair",),
    ),
    Mutation(
        "a repair can use a peer's salvage",
        off(PeerCopies, "_read_local_entry", " or next(self._quarantined_copies(index), None)", ""),
        ("last copy in a salvage",),
    ),
    # --- damaged logs (ADR-0035)
    Mutation(
        "a damaged member votes only for logs that reach its floor",
        off(Elections, "_is_log_up_to_date", " and (asked.last_term, asked.last) >= self.floor", ""),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged member does not campaign",
        off(Elections, "may_campaign", "self.floor != NO_ENTRY", "False"),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged member keeps its floor across a crash",
        off(store.QuarantinedLogs, "__init__", "self.floor = max(self.floor, EntryId(term, index))"),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged end of the log may have had any entry of the term",
        off(store, "highest_possibly_acked_entry", "remains.end is LogEnd.INTACT", "True"),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged last write is not taken for a torn one",
        off(Startup, "_check_last_write", "found is LastWriteState.DAMAGED", "False"),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged member hears all voters before it lowers its floor",
        off(
            LogRecovery,
            "_relax_vote_restriction_if_all_reported",
            "self._recovery_peers <= self.exchange.reports.keys()",
            "self.exchange.reports",
        ),
        LAST_WRITE,
    ),
    Mutation(
        "a damaged member lowers its floor when no voter has more",
        off(LogRecovery, "step", "self._relax_vote_restriction_if_all_reported()"),
        DAMAGED_LOGS,
    ),
    Mutation(
        "a damaged member lowers its floor to the leader's log",
        off(LogRecovery, "on_message", "message.leader_last != NO_ENTRY", "False"),
        ("lost end under the same leader",),
    ),
    Mutation(
        "a damaged member lifts its floor only with a durable log",
        off(
            LogRecovery,
            "_recover_to_vote_floor",
            "(journal.term(journal.durable), journal.durable)",
            "(journal.term(journal.last), journal.last)",
        ),
        DAMAGED_LOGS,
    ),
    Mutation(
        "damaged members give up no committed entry",
        off(LogRecovery, "_best_reported_log_end", "if lacks_committed or", "if"),
        ("entry lost everywhere",),
    ),
    Mutation(
        "damaged members wait if all have lost their ends",
        off(LogRecovery, "_best_reported_log_end", "all(each.has_lost_end for each in reports)", "False"),
        ("all logs truncated",),
    ),
    Mutation(
        "damaged members serve their intact entries",
        off(LogExchange, "_local_entry_ranges", ", *self._salvage.runs", ""),
        DAMAGED_LOGS,
    ),
    Mutation(
        "damaged logs join two terms only with proof",
        off(
            runs,
            "most_up_to_date_log",
            "for run in merge_runs(runs):",
            "for run in (each._replace(term_before=max(reached)) for each in merge_runs(runs)):",
        ),
        ("replaced entry in the gap",),
    ),
    Mutation(
        "a torn write that may be a damaged one delays the vote",
        off(LogRecovery, "__init__", "salvage.has_torn_write", "False"),
        ("torn last write",),
    ),
    Mutation(
        "a torn write that may be a damaged one needs only a majority",
        off(LogRecovery, "_recover_to_vote_floor", "now_s >= self._floor_expires_s", "False"),
        ("torn last write",),
    ),
    # --- demanded snapshots and state digests (ADR-0036)
    Mutation(
        "digests are taken at the same index",
        off(Applier, "call_at_index", "index == self._core.applied_index", "index <= self._core.applied_index"),
        ("corrupt-state",),
    ),
    Mutation(
        "only digests of the same round are compared",
        off(StateCheck, "_compare_digests", "== (request.term, request.number, request.index)", "!= ()"),
        ("corrupt-state",),
    ),
    Mutation(
        "only a majority fences a member",
        off(
            StateCheck,
            "_compare_digests",
            "self._majority_digest(current) not in (None, current.digests[self._node.member])",
            "not current.is_unanimous",
        ),
        ("corrupt-state",),
    ),
    Mutation(
        "a member that differs from the majority is fenced",
        off(StateCheck, "_compare_digests", "self._fence(current)", "pass"),
        ("corrupt-state",),
    ),
    Mutation(
        "a demanded snapshot has all acknowledged entries",
        off(Follower, "_satisfies_snapshot_request", "self._core.journal.last", "self._core.commit_index"),
        ("demands",),
    ),
    Mutation(
        "the leader writes a checkpoint for a demanded snapshot",
        off(FullSnapshotRequests, "_prepare_checkpoint", "self._checkpointing.request(progress.demanded_index)"),
        ("demands",),
    ),
    Mutation(
        "a leader that needs a snapshot transfers leadership",
        off(FullSnapshotRequests, "step", "self._transfer_leadership(now_s)"),
        ("demands",),
    ),
    # --- files
    Mutation(
        "the name of a new segment is synced",
        off(SegmentWriter, "start_segment", "self._files.sync_directory(path.parent)"),
    ),
    Mutation("a new segment is synced before it gets its name", off(SegmentWriter, "start_segment", "file.sync()")),
    Mutation(
        "a checkpoint is synced before it gets its name",
        off(checkpoint, "write_root_file", "file.sync()"),
        ("snapshots", "power", "everything"),
    ),
    Mutation(
        "the name of a checkpoint is synced before the log is dropped",
        off(checkpoint, "write_root_file", "files.sync_directory(path.parent)"),
        ("log dropped",),
    ),
    Mutation(
        "a page file is synced before it gets its name",
        off(PageFileWriter, "finish", "self._file.sync()"),
        ("snapshots", "power", "everything"),
    ),
    Mutation(
        "the names of page files are synced before the checkpoint gets its own",
        off(CheckpointStore, "_finish", "self._files.sync_directory(self._path)"),
        ("pages durable",),
    ),
    Mutation(
        "a chunk of the state that changes is encoded first, if a checkpoint waits for it",
        off(Paged, "mark_dirty", "if self.capture is not None:", "if False:"),
        ("product-state", "everything"),
    ),
    Mutation("a replaced file is synced before it gets its name", off(files, "replace_file", "file.sync()")),
    Mutation(
        "a received image is synced before it counts",
        off(snapshot, "verify_received_snapshot", "file.sync()"),
        ("snapshots", "everything"),
    ),
    # --- the log (rules 1, 2 and 4)
    Mutation(
        "messages of older terms are refused", off(Follower, "on_append", "if message.term < core.term:", "if False:")
    ),
    Mutation(
        "the entry before must match",
        off(Follower, "_append_entries", "if journal.term(prev) != message.prev_term:", "if False:"),
    ),
    Mutation(
        "the log is cut at a conflict only",
        off(Follower, "_truncate_at_conflict", "if journal.term(entry.index) != entry.term:", "if True:"),
    ),
    Mutation(
        "the match is what the message verified",
        off(Follower, "_append_entries", "match = prev + len(message.entries)", "match = journal.last"),
        ("divergent", "elections", "late", "partitions"),
    ),
    Mutation(
        "a follower commits only what was verified",
        off(rules, "follower_commit", "min(leader_commit, match)", "leader_commit"),
        ("divergent", "partitions", "everything", "late"),
    ),
    Mutation(
        "answers of other terms do not count",
        off(
            Replicator,
            "_record_response",
            "if self._core.role_number != LEADER or term != self._core.term:",
            "if self._core.role_number != LEADER:",
        ),
        ("late answer",),
    ),
    Mutation(
        "a leader counts only entries of its own term",
        off(rules, "may_commit", " and index_term == term", ""),
        ("figure 8",),
    ),
    Mutation("a quorum is a majority", off(quorums, "majority_of", "voters // 2 + 1", "max(1, voters // 2)")),
    Mutation(
        "only what is committed is applied",
        off(Applier, "apply_committed", "min(core.commit_index, core", "min(core.journal.last, core"),
    ),
    # --- elections (rules 1, 5 and 6)
    Mutation("one vote a term", off(Elections, "on_request_vote", "and core.voted_for in (None, peer)", "")),
    Mutation(
        "no vote for a log that is behind",
        off(
            Elections, "on_request_vote", "is_complete = self._is_log_up_to_date(message, now_s)", "is_complete = True"
        ),
        ("divergent", "partitions", "elections", "late"),
    ),
    Mutation(
        "votes of other terms do not count",
        off(Elections, "on_vote_reply", "message.term == core.term and ", ""),
        ("contested",),
    ),
    Mutation(
        "refused votes do not count",
        off(Elections, "on_vote_reply", " and message.granted", ""),
        ("elections", "late", "five-members"),
    ),
    Mutation(
        "a leader begins with an entry of its term",
        (Edit(Leadership, "begin", 'core.append([Entry(self._no_op, core.term, NO_OP, b"")])', "self._no_op -= 1"),),
    ),
    # --- images (rule 9)
    Mutation(
        "an older image is refused",
        (
            Edit(
                Follower,
                "on_chunk",
                "if message.index <= core.commit_index",
                "if message.index <= core.journal.checkpoint_index",
            ),
            Edit(Follower, "_install_snapshot", "if installation.index <= core.commit_index", "if False"),
        ),
        ("image behind the state",),
    ),
    Mutation(
        "the log behind an image is kept if it matches",
        off(Journal, "_adopt_generation", "if self.has_entry(", "if False and self.has_entry("),
        ("image behind the log",),
    ),
    Mutation(
        "chunks are taken in order only",
        (Edit(Follower, "_write_chunk", "message.offset == installation.received and message.data", "message.data"),),
        ("chunk lost",),
    ),
    # --- incremental snapshots (ADR-0030)
    Mutation(
        "a snapshot builds only on an entry of the leader's history",
        off(Journal, "_is_usable_incremental_base", "return is_shared and ", "return "),
        ("base of another history",),
    ),
    Mutation(
        "a follower keeps its cold files below the base",
        off(Journal, "_local_files_up_to_entry", "*self.cold.tier, ", ""),
        CATCH_UP,
    ),
    Mutation(
        "a follower keeps its log up to the base",
        off(Journal, "_local_files_up_to_entry", "index + 1 - segment.base", "index - segment.base"),
        CATCH_UP,
    ),
    Mutation(
        "a snapshot has every entry after its base",
        off(snapshot, "describe_snapshot", "elif file.next_index > base.log_index + 1:", "elif False:"),
        CATCH_UP,
    ),
    Mutation(
        "reused files stay in the old generation until the switch",
        off(
            incremental,
            "_link",
            "files.link(file.path, linked.path)",
            "files.link(file.path, linked.path); files.remove(file.path)",
        ),
        CATCH_UP,
    ),
    Mutation(
        "the installed checkpoint names the reused files",
        off(incremental, "merge_snapshot_with_local_files", "names.append(file.name)"),
        CATCH_UP,
    ),
    Mutation(
        "lost chunks are sent again",
        off(SnapshotTransfer, "on_reply", "reply.round > self._sent_round or ", ""),
        CATCH_UP,
    ),
    # --- restored disks (rule 10, ADR-0014)
    Mutation(
        "the first term after a restart comes from the clock",
        off(Elections, "_next_term", "if self._may_have_forgotten and core.others:", "if False:"),
        ("rollback",),
    ),
    Mutation(
        "a follower compares appends with its committed entries",
        off(Follower, "on_append", "divergence.check_append(core.journal, peer, message)"),
        ("rollback",),
    ),
    # --- requests (P-9, ADR-0003)
    Mutation(
        "a frame that a producer sends again is stored once",
        off(Producers, "check_sequence", "row.sequence and frame.sequence <= row.sequence", "False"),
        BROKER,
    ),
    Mutation(
        "a frame does not overtake the one before it",
        off(Producers, "check_sequence", "frame.after == row.sequence", "True"),
        BROKER,
    ),
    Mutation(
        "a batch checks the sequence of each frame",
        off(appending.FastPathAppender, "add", "and frame.producer", "and False"),
        BROKER,
    ),
    Mutation(
        "each publish of a batch has positions of its own",
        off(batches, "decide_enqueue_batch", "position += abs(count)", "pass"),
        BROKER,
    ),
    Mutation(
        "a repeated command is applied once", off(StateMachine, "apply", "if first is not None:", "if False:"), BROKER
    ),
    Mutation(
        "what may be in a log is not refused",
        off(
            Proposals,
            "_expire_or_retry",
            "if not waiter.may_be_appended and now_s >= waiter.give_up_s:",
            "if now_s >= waiter.started_s + 1.0:",
        ),
        BROKER,
    ),
    Mutation(
        "a member reads only what it has applied",
        off(Reads, "_resolve_if_applied", " or applied_index < request.index", ""),
        BROKER,
    ),
    # --- reads (rule 7 and thesis 6.4)
    Mutation(
        "a read waits for a majority",
        off(Leadership, "serve_reads", "acknowledged < read.round or ", ""),
        ("reads", "pauses", "partitions"),
    ),
    Mutation(
        "a read waits for a round that began after it",
        off(Leadership, "read_index", "self._replicator.round + 1, self", "self._replicator.round, self"),
        ("reads", "pauses"),
    ),
    Mutation(
        "a leader reads only after its first entry is applied",
        off(Leadership, "read_index", "if not self.is_ready:", "if self._core.role_number != LEADER:"),
        ("reads", "elections", "divergent"),
    ),
    # --- members (thesis chapter 4)
    Mutation(
        "one change at a time",
        off(
            Leadership,
            "are_no_op_and_configuration_committed",
            "self._core.is_configuration_committed and self._core.commit_index >= self._no_op",
            "self._core.commit_index >= self._no_op",
        ),
        MEMBERS,
    ),
    Mutation(
        "no change before the first commit of the term",
        (
            Edit(
                Leadership, "are_no_op_and_configuration_committed", " and self._core.commit_index >= self._no_op", ""
            ),
            Edit(Leadership, "have_all_followers_reported", "return had_time or", "return True or"),
            Edit(
                MemberChanges,
                "propose_change",
                "if not leadership.quorum_confirmed:",
                "if self._core.role_number != 2:",
            ),
        ),
        ("change before the first commit",),
    ),
    Mutation(
        "a change counts from its entry on",
        off(
            RaftCore,
            "_apply_configuration",
            "self.voters = configuration.voters",
            "self.voters = self.voters or configuration.voters",
        ),
        MEMBERS,
    ),
    Mutation(
        "a cut brings back the configuration before",
        off(RaftCore, "truncate_log_from", "self.configurations.truncate_from(index)"),
        MEMBERS,
    ),
    Mutation(
        "a checkpoint holds the configuration of its index",
        off(RaftCore, "configuration_at", "self.configurations.at(index)", "self.configuration"),
        MEMBERS,
    ),
    Mutation(
        "after a restart the log's configurations count",
        off(core, "_load_configurations", "if index > base_index:", "if False:"),
        MEMBERS,
    ),
    Mutation(
        "a change is made to the version that was expected",
        off(MemberChanges, "propose_change", "if expected_version != before.version:", "if False:"),
        MEMBERS,
    ),
    Mutation(
        "a learner's disk does not count",
        off(Leadership, "_durable_index", "in core.voting_peers]", "in core.others]"),
        MEMBERS,
    ),
    Mutation(
        "a learner does not campaign",
        off(
            Elections,
            "may_campaign",
            "self._core.is_voter or self._is_removal_uncommitted or self._must_campaign_as_learner",
            "bool(self._core.configuration.members)",
        ),
        MEMBERS,
    ),
    Mutation(
        "only voters elect",
        (
            Edit(Elections, "campaign", "for peer in core.voting_peers:", "for peer in core.others:"),
            Edit(RaftCore, "is_quorum", "self.voters.intersection(members)", "members"),
        ),
        MEMBERS,
    ),
    Mutation(
        "only voters confirm a read",
        off(
            Leadership,
            "serve_reads",
            "in self._core.voting_peers]",
            "in self._core.others]",
        ),
        ("learners confirm nothing",),
    ),
    Mutation(
        "a leader that is no member does not count itself",
        off(RaftCore, "reached_by_majority", "if self.is_voter:", "if True:"),
        MEMBERS,
    ),
    Mutation(
        "a leader that is no member steps down",
        off(
            RaftNode,
            "_handle_committed_changes",
            "if not self.is_voter and self.leadership.are_no_op_and_configuration_committed:",
            "if False:",
        ),
        ("removed but needed",),
    ),
    Mutation("an idle member probes its disk", off(DiskTimer, "advance", "core.flush(probe=True)"), ("hung follower",)),
    Mutation(
        "a probe leaves the log as it is",
        off(SegmentWriter, "probe", "write_at(offset,", "write_at(offset - 8,"),
        ("hung-disks",),
    ),
    Mutation(
        "a pause of the process is no stalled disk",
        off(DiskTimer, "advance", "LATE_CHECKS * limits.HEALTH_CHECK_S", "math.inf"),
        ("paused during a sync",),
    ),
    Mutation(
        "a leader whose disk hangs withdraws",
        off(MemberHealth, "check", "self._find_voters_with_faster_disks()", "[]"),
        ("hung leader",),
    ),
    Mutation(
        "a withdrawn member stores no term",
        off(RaftNode, "receive", "if self.health.is_withdrawn and", "if False and"),
        ("hung leader",),
    ),
    Mutation(
        "a member withdraws only for faster disks",
        off(MemberHealth, "_find_voters_with_faster_disks", "FASTER_FACTOR *", "0 *"),
        ("all disks slow",),
    ),
    Mutation(
        "an unhealthy member does not count for a stop",
        off(stop_verdict, "is_healthy", "not member.problems and ", ""),
        ("all disks slow",),
    ),
    Mutation(
        "an unhealthy member does not count for a change",
        off(MemberChanges, "_healthy_members", " if not self._health.report_of(member).problems", ""),
        ("all disks slow",),
    ),
    Mutation(
        "a learner votes once it has caught up",
        off(MemberChanges, "_check_change_is_safe", "case Promote():", "case Promote() if False:"),
        MEMBERS,
    ),
    Mutation(
        "no change that leaves too few healthy voters",
        off(MemberChanges, "_check_change_is_safe", "if after.voters != core.voters and not force:", "if False:"),
        ("needed voter removed",),
    ),
    Mutation(
        "a removed voter may be needed until its removal is committed",
        off(Elections, "may_campaign", " or self._is_removal_uncommitted", ""),
        ("removed but needed",),
    ),
    Mutation(
        "a learner may be needed before it knows that it is to vote",
        off(Elections, "may_campaign", " or self._must_campaign_as_learner", ""),
        ("promoted without knowing",),
    ),
    Mutation(
        "a lost disk is refused by the others",
        off(admission, "check_admission", "if peer.is_blank and configuration.cluster_uid:", "if False:"),
        MEMBERS,
    ),
    Mutation(
        "an empty disk waits until the others have judged it",
        off(Elections, "is_participating", "return len(self._met) >= self._must_meet", "return True"),
        MEMBERS,
    ),
)
