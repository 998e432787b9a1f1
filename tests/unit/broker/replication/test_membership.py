"""Membership changes on real journals and sockets: growing, shrinking, lost disks and foreign clusters."""

import asyncio
import math
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline import limits
from sybline.errors import REMOVED, NoLeader, Unreachable
from sybline.membership.configuration import AddLearner, ChangeReason, ChangeRejected, Promote, Remove, UpdateAddress
from sybline.replication.peers import transport as transport_module
from tests.support.members import BRISK, DEADLINE_S, Group, Root, messages, number_of, running
from tests.support.ports import free_port
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


async def refused(call: "asyncio.Future[object] | object", reason: ChangeReason) -> None:
    with pytest.raises(ChangeRejected) as caught:
        await call
    assert caught.value.reason is reason, caught.value.text


async def test_a_cluster_grows_from_one_to_five_and_back_and_loses_nothing(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        root = await Root.create(await group.leader())
        places, published = [1], 0

        async def publish() -> None:
            nonlocal published
            await root.publish(await group.leader())
            published += 1

        for _ in range(4):
            place = group.add_place()
            await group.start(place)
            places.append(place)
            await group.grow(place)
            await publish()
        configuration = await group.formed()
        assert len(configuration.voters) == 5
        drawn = configuration.ids[1:]
        assert all(limits.DRAWN_MEMBER_ID_MIN <= m < limits.DRAWN_MEMBER_ID_END for m in drawn)
        await group.equal_states()
        for place in places[:4]:  # the first member of the cluster first; a leader hands over
            gone = group.running[place]
            await group.change(Remove(number_of(gone)))
            await wait_for(lambda m=gone: m.status().removed, what="it was told", deadline_s=DEADLINE_S)
            assert not gone.status().ready
            await group.stop(place)
            await publish()
        last = group.running[places[4]]
        assert last.membership().configuration.ids == (number_of(last),)
        assert messages(last) == published == 8
        await group.stop()
        await group.start(places[4])  # the only one left is still the same member
        await publish()
        await refused(group.change(Remove(number_of(group.running[places[4]]))), ChangeReason.LAST_VOTER)


async def test_proposal_on_a_removed_member_fails_immediately_with_no_leader(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        await group.formed()
        root = await Root.create(await group.leader())
        gone = (await group.followers())[0]
        await group.change(Remove(number_of(gone)))
        await wait_for(lambda: gone.status().removed, what="it knows of its removal", deadline_s=DEADLINE_S)
        replies = []

        def flush(add) -> None:
            if not replies:
                replies.append(add(root.message(b"late"), deadline_s=DEADLINE_S))

        gone.add_command_source(SimpleNamespace(flush=flush, proposed=lambda _command: None))
        await wait_for(lambda: replies, what="a turn has flushed the source", deadline_s=DEADLINE_S)
        assert replies[0].done(), "it would wait for a reply that the member never receives"
        with pytest.raises(NoLeader, match=REMOVED):
            replies[0].result()


async def test_every_member_can_fetch_the_member_list_and_replication_progress_from_the_leader(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        formed = await group.formed()
        assert formed.voters == {1, 2, 3}
        assert [info.name for info in formed.members] == ["member-1", "member-2", "member-3"], "all on one machine"
        await wait_for(  # an entry may be applied before it is on the disk of each member
            lambda: all(peer.match_index and not peer.lag_entries for peer in leader.status().peers),
            what="all have reported what they store",
            deadline_s=DEADLINE_S,
        )
        for member in group.running.values():
            view = await member.ask_leader_membership(deadline_s=DEADLINE_S)
            assert (view.member, view.leader) == (number_of(leader), number_of(leader))
            assert view.configuration == formed
            assert view.view_age_s < DEADLINE_S
            assert [each.info for each in view.members] == list(formed.members)
            others = [each for each in view.members if each.info.id != number_of(leader)]
            assert all(each.connected and each.heard_age_s < DEADLINE_S for each in others)
            assert all(each.match_index and not each.lag_entries for each in others)
        follower = (await group.followers())[0]
        own = follower.membership()
        assert (own.member, own.configuration) == (number_of(follower), formed)
        assert {e.heard_age_s for e in own.members if e.info.id != own.member} == {math.inf}


async def test_invalid_or_unsafe_changes_are_rejected(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        formed = await group.formed()
        first, second = await group.followers()
        version = formed.version

        async def change(what: object, at: int = version, *, force: bool = False) -> object:
            return await first.change_members(what, expected_version=at, force=force, deadline_s=DEADLINE_S)

        await refused(change(Promote(99)), ChangeReason.UNKNOWN_MEMBER)
        await refused(change(Remove(99)), ChangeReason.UNKNOWN_MEMBER)
        await refused(change(Promote(1)), ChangeReason.ALREADY_MEMBER)
        await refused(change(AddLearner(1, "", "h:1")), ChangeReason.ALREADY_MEMBER)
        await refused(change(Remove(2), version + 1), ChangeReason.VERSION)
        taken = formed.members[0].address
        await refused(change(UpdateAddress(2, taken)), ChangeReason.ADDRESS_TAKEN)
        await refused(change(AddLearner(70_000, "", taken)), ChangeReason.ADDRESS_TAKEN)
        silent = await change(AddLearner(70_000, "never there", "127.0.0.1:1"))
        version = silent.version
        await refused(change(Promote(70_000), version), ChangeReason.NOT_CAUGHT_UP)
        leader = await group.leader()  # perhaps not the one that formed the cluster
        first, second = await group.followers()
        gone = number_of(second)
        place = next(p for p, m in group.running.items() if m is second)
        await group.stop(place)
        healthy = Remove(number_of(first))
        await wait_for(
            lambda: not next(p for p in leader.status().peers if p.member == gone).connected,
            what="the leader misses it",
            deadline_s=DEADLINE_S,
        )
        await refused(change(healthy, version), ChangeReason.WOULD_BREAK_QUORUM)
        after = await change(Remove(gone), version)  # the one that is down may be removed
        assert after.voters == {number_of(leader), number_of(first)}


async def test_membership_cannot_change_without_a_leader(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        formed = await group.formed()
        leader, (other, left) = await group.leader(), await group.followers()
        await group.stop(number_of(other), number_of(leader))  # in this order, the one that is left never leads
        await wait_for(lambda: left.status().leader is None, what="it knows that none leads", deadline_s=DEADLINE_S)
        with pytest.raises(NoLeader):
            await left.change_members(Remove(1), expected_version=formed.version, deadline_s=0.2)


async def test_joining_member_does_not_campaign_and_keeps_its_id_until_added(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        place = group.add_place()
        await group.start(place)
        joiner = group.running[place]
        assert not await joiner.wait_for_leader(deadline_s=0.2)  # alone, it would campaign at once
        view = joiner.membership()
        assert (view.configuration.ids, view.term, view.removed) == ((), 0, False)
        assert not joiner.status().is_voter
        number = number_of(joiner)
        await group.stop(place)
        await group.start(place)
        assert number_of(group.running[place]) == number, "the number is the disk's"
        member = await group.add_learner(place)
        assert member == number
        await group.leader()
        assert await group.running[place].wait_for_leader(deadline_s=DEADLINE_S)
        assert leader.membership().configuration.learners == {number}


# --- lost disks and members of other clusters ---
async def test_initial_member_that_lost_its_disk_never_votes_under_its_old_id(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        root = await Root.create(await group.leader())
        await group.formed()
        await group.equal_states()
        lost = (await group.followers())[0]
        place = number_of(lost)
        term = (await group.leader()).status().term
        await group.stop(place)
        shutil.rmtree(group.data_dir(place))
        await group.start(place)  # with its old settings, with which it would begin a cluster
        await wait_for(lambda: group.deaths[place], what="it ends", deadline_s=DEADLINE_S)
        assert "known" not in group.deaths[place][0]
        assert "is empty, but member" in group.deaths[place][0]
        await group.stop(place)
        leader = await group.leader()
        assert leader.status().term == term
        # After its removal, it joins as a new member.
        await group.change(Remove(place))
        shutil.rmtree(group.data_dir(place))
        await group.start(place, bootstrap=False)
        member = await group.grow(place)
        assert member >= limits.DRAWN_MEMBER_ID_MIN
        await root.publish(group.running[place])
        await group.equal_states()
        assert len((await group.formed()).voters) == 3


async def test_member_of_another_cluster_with_the_same_cluster_id_is_rejected_and_causes_no_election(
    tmp_path: Path,
) -> None:
    async with running(Group(tmp_path / "a")) as ours, running(Group(tmp_path / "b")) as theirs:
        await ours.formed()
        await theirs.formed()
        await ours.stop(3)
        await theirs.stop(3)
        shutil.rmtree(ours.data_dir(3))
        shutil.move(theirs.data_dir(3), ours.data_dir(3))
        await ours.leader()  # the third may have led
        terms = {m.status().term for m in ours.running.values()}
        foreign = ours.build(3)  # a member of the other cluster, at the address of our third member
        await foreign.start()
        try:
            await wait_for(lambda: foreign.counters.handshakes_rejected > 2, what="refused", deadline_s=DEADLINE_S)
            assert not await foreign.wait_for_leader(deadline_s=0.5)
            assert {m.status().term for m in ours.running.values()} == terms
        finally:
            await foreign.stop()


async def test_identify_returns_the_member_at_an_address_or_raises_unreachable(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        formed = await group.formed()
        one = group.running[1]
        found = await one.identify(group.address(2), deadline_s=DEADLINE_S)
        assert (found.id, found.name, found.cluster_uid) == (2, "member-2", formed.cluster_uid)
        with pytest.raises(Unreachable):
            await one.identify(f"127.0.0.1:{free_port()}", deadline_s=DEADLINE_S)
        with pytest.raises(Unreachable):
            await one.identify("nonsense", deadline_s=DEADLINE_S)
        other = Group(tmp_path / "other", size=1)
        foreign = other.build(1, cluster="another")
        await foreign.start()
        try:
            with pytest.raises(Unreachable, match="another cluster id"):
                await one.identify(other.address(1), deadline_s=DEADLINE_S)
        finally:
            await foreign.stop()


# --- addresses ---
async def test_member_keeps_replicating_after_its_address_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "STAND_IN_S", 0.3)
    async with running(Group(tmp_path)) as group:
        root = await Root.create(await group.leader())
        await group.formed()
        await group.stop(3)
        group.ports[3] = free_port()
        await group.start(3)  # no other member has its address, so it dials
        await group.leader()
        await group.change(UpdateAddress(3, group.address(3)))
        assert (await group.formed()).members[2].address == group.address(3)
        for place in (1, 2):
            await group.stop(place)
            await group.start(place)
            await group.leader()
        await root.publish(group.running[3])
        await group.equal_states()


async def test_member_offline_while_all_peers_were_replaced_rejoins_the_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "STAND_IN_S", 0.3)
    async with running(Group(tmp_path, timing=BRISK)) as group:
        root = await Root.create(await group.leader())
        await group.formed()
        await group.stop(3)
        places = [group.add_place(), group.add_place()]
        for place in places:
            await group.start(place)
            await group.grow(place)
        for place in (1, 2):
            gone = group.running[place]
            await group.change(Remove(number_of(gone)))
            await group.stop(place)
        await root.publish(await group.leader())
        await group.start(3)
        await group.leader()
        await group.equal_states()
        assert messages(group.running[3]) == 1


async def test_member_removed_while_offline_learns_of_its_removal_on_reconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "STAND_IN_S", 0.3)
    async with running(Group(tmp_path)) as group:
        await group.formed()
        away = number_of((await group.followers())[0])  # a new leader would wait for it before it changes anything
        await group.stop(away)
        await group.change(Remove(away))
        term = (await group.leader()).status().term
        await group.start(away)
        gone = group.running[away]
        await wait_for(lambda: gone.status().removed, what="it is told", deadline_s=DEADLINE_S)
        assert not gone.status().ready
        assert (await group.leader()).status().term == term
