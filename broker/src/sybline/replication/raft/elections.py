"""Elections: pre-vote, voting, leader stickiness, stepping down (rules 1, 5, 6, 7; thesis 4.1, 4.2.3, 9.6).

Timers and connections only decide *when* a member campaigns; terms, votes and logs decide who may win. A member
responds to every candidate, because the others may know of configuration changes that it has not seen. Only the votes
of voters count.

An initial member with an empty disk may be new, or may have been wiped. It therefore waits until enough peers have
accepted it: if the cluster already existed, one of them would reject it (`membership/admission.py`, ADR-0005).
"""

import math

from sybline.errors import FailStop
from sybline.membership import quorums
from sybline.replication.raft import rules
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.messages import PreVote, PreVoteReply, RequestVote, TimeoutNow, VoteReply
from sybline.replication.raft.quirks import CANDIDATE, FOLLOWER, LEADER
from sybline.storage.log.log_index import NO_ENTRY


class Elections:
    """The part of a Raft node that votes and campaigns. It begins and stops this member's leadership."""

    def __init__(self, core: RaftCore, leadership: Leadership) -> None:
        self._core = core
        self._leadership = leadership
        # While the log is being recovered, the highest entry that this member may have acknowledged (ADR-0035).
        self.floor = core.journal.salvage.floor
        self._votes: set[int] = set()
        self._prevotes: set[int] | None = None  # None unless a pre-vote is running
        self._leader_heard_s = -math.inf
        self._fast_retry_until_s = -math.inf  # after the leader's connection closed, skip the election timeout
        self._is_reported_removed = False
        self._wanted_until_s = -math.inf  # see `_must_campaign_as_learner`
        # Until this member becomes leader or hears from one, its disk may be a restored one that has forgotten terms.
        self._may_have_forgotten = not core.journal.is_blank
        self._met: set[int] = set()  # bootstrap members that have accepted this one since it started
        self._must_meet = 0
        first = core.journal.first_configuration
        if core.journal.is_blank and core.member in first.voters:
            self._must_meet = quorums.required_bootstrap_peers(len(first.voters))
        self._timeout_s = core.election_timeout_s()
        self.deadline_s = core.now_s() + (self._timeout_s if core.others else 0.0)

    # --- whether this member may ask for votes ---
    @property
    def is_participating(self) -> bool:
        """Return whether this member participates in Raft.

        A member with an empty disk first waits until enough peers accept it, because the disk may have been wiped.
        """
        return len(self._met) >= self._must_meet

    def on_peer_connected(self, peer: int) -> None:
        """Record that a connection to a peer is open, which means that each side has accepted the other."""
        if peer in self._core.journal.first_configuration.voters:
            self._met.add(peer)

    @property
    def may_campaign(self) -> bool:
        """Return whether the configuration allows this member to become the leader."""
        if self.floor != NO_ENTRY:
            return False
        if not self.is_participating or self._is_reported_removed:
            return False
        return self._core.is_voter or self._is_removal_uncommitted or self._must_campaign_as_learner

    @property
    def _is_removal_uncommitted(self) -> bool:
        """Return whether this voter is being removed, but does not know that this is committed (thesis 4.2.2).

        Until then it may still campaign, because it may be the only member with the removal entry. Its own vote does
        not count.
        """
        core = self._core
        if core.is_configuration_committed or core.configuration.get(core.member) is not None:
            return False
        return core.member in core.configurations.at(core.configuration_index - 1).voters

    @property
    def _must_campaign_as_learner(self) -> bool:
        """Return whether a candidate whose log is behind this learner's has recently requested its vote.

        The request shows that this learner was promoted in a configuration that it does not have. The candidate cannot
        get its vote, so there might never be a leader unless the learner campaigns. It then needs a majority of the
        voters in its own configuration, not counting itself (thesis 4.2.2).
        """
        is_learner = self._core.configuration.get(self._core.member) is not None
        return is_learner and self._core.now_s() < self._wanted_until_s

    @property
    def is_removed(self) -> bool:
        """Return whether this member belonged to the cluster once, and was removed as far as it knows."""
        if self._is_reported_removed:
            return True
        core = self._core
        return core.was_member and not core.is_member and core.is_configuration_committed and self.floor == NO_ENTRY

    def on_reported_removed(self) -> None:
        """Stop campaigning, because a peer reports that this member was removed.

        This member still responds to peers, and may campaign again once a leader contacts it.
        """
        self._is_reported_removed = self._core.was_member

    def store_cluster_uid_if_committed(self) -> None:
        """Store the cluster UID as soon as a committed configuration of that cluster contains this member.

        It must not be stored earlier: after a forced recovery, a joining member replays the previous cluster's log.
        """
        core = self._core
        if core.journal.cluster_uid or not core.configuration.cluster_uid:
            return
        committed = core.configurations.at(core.commit_index)
        if committed.cluster_uid and committed.get(core.member) is not None:
            core.store_cluster_uid(committed.cluster_uid)
            self._extend_deadline_for_slow_disk()

    # --- timers ---
    def _reset_election_deadline(self, now_s: float) -> None:
        self._timeout_s = self._core.election_timeout_s()
        self.deadline_s = now_s + self._timeout_s

    def _schedule_next_campaign(self, now_s: float) -> None:
        """Set the time for the next campaign, in case this one fails."""
        if now_s < self._fast_retry_until_s:
            self.deadline_s = now_s + self._core.rng.uniform(*self._core.timing.fast_retry_s)
        else:
            self._reset_election_deadline(now_s)

    def _extend_deadline_for_slow_disk(self) -> None:
        """Extend the election deadline, so that the other members have time to persist their votes.

        Otherwise slow disks elect no leader: each campaign would be cut off by the next one while votes are written.
        """
        extension_s = self._core.rng.uniform(1, 2) * self._core.disk_allowance_s
        self.deadline_s = max(self.deadline_s, self._core.now_s() + extension_s)

    @property
    def leader_heard_age_s(self) -> float:
        """Return the age of the leader's last message, or inf if none has arrived or the connection has closed."""
        return self._core.now_s() - self._leader_heard_s

    def has_recent_leader_contact(self, now_s: float) -> bool:
        """Return whether this member is the leader, or has heard from the leader within one election timeout."""
        return self._core.role_number == LEADER or now_s - self._leader_heard_s < self._core.timing.election_s

    def leader_disconnected(self) -> None:
        """Campaign soon instead of waiting for the election timeout, because the leader closed the connection.

        This is safe whatever the cause: members that still hear from the leader reject the pre-vote.
        """
        core, now_s = self._core, self._core.now_s()
        self._leader_heard_s = -math.inf
        self._fast_retry_until_s = now_s + core.timing.election_s
        jitter_s = core.rng.uniform(*core.timing.disconnect_jitter_s)
        self.deadline_s = min(self.deadline_s, now_s + jitter_s)

    # --- roles ---
    def become_follower(self, term: int, leader: int | None, *, vote: int | None = None) -> None:
        """Become or remain a follower in `term`, of `leader` if known. `vote` is stored together with a newer term."""
        core = self._core
        was = core.role_number
        if term > core.term:
            core.store_term(term, vote)
            core.set_leader(None)
        if leader is not None or was != FOLLOWER:
            core.set_leader(leader)
        self._prevotes = None
        self._reset_election_deadline(core.now_s())
        core.set_role(FOLLOWER)
        if was == LEADER:
            self._leadership.end()

    def record_leader_contact(self, peer: int, now_s: float) -> None:
        """Record a message from this term's leader: become its follower and restart the election timer."""
        core = self._core
        if core.role_number == LEADER or core.leader not in (None, peer):
            raise FailStop(f"two leaders in term {core.term}: {core.leader} and {peer}")
        if core.role_number != FOLLOWER:
            self.become_follower(core.term, peer)
        if core.leader is None:
            core.set_leader(peer)
        self._prevotes = None
        self._is_reported_removed = self._may_have_forgotten = False
        self._leader_heard_s = now_s
        self._fast_retry_until_s = -math.inf
        self.deadline_s = now_s + self._timeout_s

    # --- campaign ---
    def on_election_timeout(self, now_s: float, *, is_withdrawn: bool = False) -> None:
        """Handle an election timeout: start a pre-vote or a campaign, if this member is eligible."""
        core = self._core
        if now_s - self._leader_heard_s >= core.timing.election_s:
            core.set_leader(None)
        if is_withdrawn or not self.may_campaign:
            self._reset_election_deadline(now_s)
        elif core.voting_peers:
            self.ask_for_prevotes(now_s)
        else:
            self.campaign(now_s, transfer=False)

    def ask_for_prevotes(self, now_s: float) -> None:
        """Start a pre-vote, which tests whether this member could win an election without changing any term."""
        core = self._core
        self._schedule_next_campaign(now_s)
        self._prevotes = {core.member}
        last, last_term = core.last_entry()
        for peer in core.voting_peers:
            core.post(peer, PreVote(core.term + 1, last, last_term))

    def campaign(self, now_s: float, *, transfer: bool) -> None:
        """Start a new term, vote for this member, and request votes. `transfer` marks a leadership transfer."""
        core = self._core
        self._prevotes = None
        core.set_leader(None)
        core.store_term(self._next_term(), core.member)
        self._schedule_next_campaign(core.now_s())
        self._extend_deadline_for_slow_disk()
        core.set_role(CANDIDATE)
        self._votes = {core.member}
        last, last_term = core.last_entry()
        for peer in core.voting_peers:
            core.post(peer, RequestVote(core.term, last, last_term, transfer))
        self._count_votes(now_s)

    def _next_term(self) -> int:
        core = self._core
        if self._may_have_forgotten and core.others:
            return rules.term_after_restart(core.term, wall_ms=core.clock.wall_ms())
        return core.term + 1

    def _count_votes(self, now_s: float) -> None:
        core = self._core
        if core.role_number == CANDIDATE and core.is_quorum(self._votes):
            self._wanted_until_s = -math.inf  # one term as leader is enough to give the voters this member's log
            self._may_have_forgotten = False
            core.set_leader(core.member)
            core.set_role(LEADER)
            self._leadership.begin(now_s)

    # --- messages ---
    def on_pre_vote(self, peer: int, message: PreVote, now_s: float) -> None:
        """Respond whether this member would vote for a candidate."""
        core = self._core
        is_complete = self._is_log_up_to_date(message, now_s)
        granted = message.term > core.term and not self.has_recent_leader_contact(now_s) and is_complete
        core.post(peer, PreVoteReply(message.term, granted, core.term))

    def on_pre_vote_reply(self, peer: int, message: PreVoteReply, now_s: float) -> None:
        """Campaign once a majority would vote for this member."""
        core = self._core
        if message.current > core.term:
            self.become_follower(message.current, None)
        elif (
            self._prevotes is not None
            and message.granted
            and message.term == core.term + 1
            and core.role_number != LEADER
        ):
            self._prevotes.add(peer)
            if core.is_quorum(self._prevotes):
                self.campaign(now_s, transfer=False)

    def on_request_vote(self, peer: int, message: RequestVote, now_s: float) -> None:
        """Grant or deny a candidate's request for a vote."""
        core = self._core
        if self.has_recent_leader_contact(now_s) and not message.transfer:
            return  # leader stickiness: do not even adopt the term
        is_complete = self._is_log_up_to_date(message, now_s)
        if message.term > core.term:  # one write for the term and the vote
            self.become_follower(message.term, None, vote=peer if is_complete else None)
        granted = (
            message.term == core.term
            and core.role_number == FOLLOWER
            and core.voted_for in (None, peer)
            and is_complete
        )
        if granted:
            if core.voted_for is None:
                core.store_term(core.term, peer)
            self._reset_election_deadline(core.now_s())
            self._extend_deadline_for_slow_disk()
        core.post(peer, VoteReply(core.term, granted))

    def on_vote_reply(self, peer: int, message: VoteReply, now_s: float) -> None:
        """Count a vote for this member."""
        core = self._core
        if message.term > core.term:
            self.become_follower(message.term, None)
        elif message.term == core.term and core.role_number == CANDIDATE and message.granted:
            self._votes.add(peer)
            self._count_votes(now_s)

    def on_timeout_now(self, peer: int, message: TimeoutNow, now_s: float) -> None:
        """Campaign immediately, because the leader is transferring leadership to this member."""
        core = self._core
        is_from_leader = message.term == core.term and peer == core.leader and core.role_number == FOLLOWER
        if is_from_leader and self.may_campaign:
            self.campaign(now_s, transfer=True)

    def _is_log_up_to_date(self, asked: PreVote | RequestVote, now_s: float) -> bool:
        """Return whether a candidate's log is at least as up to date as the local log and the vote floor.

        The vote floor is the highest entry that this member may have acknowledged before its log was damaged.

        A candidate that is behind the local log also lets a learner campaign; see `_must_campaign_as_learner`.
        """
        own_last, own_last_term = self._core.last_entry()
        is_complete = rules.is_up_to_date(
            last=asked.last, last_term=asked.last_term, own_last=own_last, own_last_term=own_last_term
        )
        if not is_complete:
            self._wanted_until_s = now_s + 2 * self._core.timing.election_max_s  # the candidate asks again by then
        return is_complete and (asked.last_term, asked.last) >= self.floor
