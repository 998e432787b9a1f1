"""The data and the backups of every release open whole: this tree answers as the release did. No release runs here."""

from pathlib import Path

import pytest

from sybline import limits
from sybline.state_machine import versions
from tests.support import stored_releases
from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import Cluster, Member
from tests.support.releases import LATEST_VERSION, THIS, StoredState, stored_state
from tests.support.stored_releases import (
    BACKUPS,
    CLUSTER_ID,
    MEMBERS,
    RESTORED,
    Manifest,
    Question,
    has_compressed_record,
    key_flags,
    since,
)
from tests.support.upgrades import membership
from tests.support.waiting import wait_until
from tests.upgrades.stored.calls import answer, like
from tests.upgrades.stored.inventory import CHECKPOINTED, LOGGED

pytestmark = pytest.mark.integration
# A member that cannot read its files gets its peers' copies, and then answers correctly.
HELP_FROM_PEERS = (
    "sybline_damaged_files",
    "sybline_repairs_total",
    "sybline_raft_checkpoints_installed_total",
    "sybline_state_divergences_total",
)


def load_expected(release: str) -> Manifest:
    """Return a manifest with the answers that later releases have changed on purpose."""
    manifest = stored_releases.load(release)
    for question in manifest.reads:
        if manifest.state_version < versions.DELIVERY_FEATURES:
            # Such a state has no wall clock. Its first correction (L-10) moves all earlier times by the downtime.
            for message in question.answer.get("messages", ()):
                for name in ("first_failed_ms", "last_failed_ms"):
                    message.get("dead_letter", {}).pop(name, None)
        if manifest.state_version < versions.DISABLED_AFTER_RESTORE:
            for user in question.answer.get("users", ()):
                if "owner" in user:  # A restore disables it (M-6).
                    question.restored = question.answer | {"users": [user | {"roles": ["DENY", *user["roles"]]}]}
    return manifest


def lift_bounds(questions: list[Question]) -> None:
    """State version 12 lifts the limits that the job defaults had given a dead-letter queue (Q-10)."""
    bounded = {"max_messages": 100_000, "max_bytes": 256 * limits.MIB, "overflow": "drop_oldest"}
    for queue in (each.answer.get("queue", {}) for each in questions if each.method == "Queues.GetQueue"):
        if "dead_letters_of" in queue and queue.get("definition", {}).get("options") == bounded:
            queue["limits"], queue["definition"]["options"] = (
                {"messages": limits.QUEUE_NUMBER_MAX},
                {"overflow": "reject"},
            )
            queue["options"] |= {"max_messages": limits.QUEUE_NUMBER_MAX, "max_bytes": 0}
            del queue["options"]["overflow"]


async def assert_answers(member: Member, questions: list[Question], *, is_restored: bool = False) -> None:
    differences = []
    async with await logged_in(member.address) as client:
        for each in questions:
            expected = each.restored if is_restored and each.restored is not None else each.answer
            if (found := like(await answer(client, each), expected)) != expected:
                differences.append(f"{each.method} {each.request}\n  then: {expected}\n  now:  {found}")
    if differences:
        pytest.fail(f"member {member.id}:\n" + "\n".join(differences))


async def wait_for_version(cluster: Cluster, version: int) -> None:
    async def has_risen() -> bool:
        return (await membership(cluster, 1)).state_version == version

    await wait_until(has_risen, what=f"state version {version}")


def test_every_release_has_stored_data() -> None:
    assert since(1) == [f"0.{version}.0" for version in range(1, LATEST_VERSION + 1)]


@pytest.mark.parametrize("release", since(1))
def test_stored_data_has_cold_files_a_checkpoint_and_a_log_after_it(release: str, tmp_path: Path) -> None:
    manifest = stored_releases.load(release)
    manifest.unpack(MEMBERS, tmp_path)
    compressing = set()
    for number, member in manifest.members.items():
        [files] = (tmp_path / f"member-{number}").glob("group-0/gen-*")
        [checkpoint] = files.glob("checkpoint-*")
        assert int(checkpoint.name.removeprefix("checkpoint-")) == member.checkpoint_index < member.last_index
        cold = [each for each in files.glob("cold-*") if not each.suffix]
        assert cold
        if any(map(has_compressed_record, cold)):
            compressing.add(number)
        assert b"recent-orders" in b"".join(each.read_bytes() for each in files.glob("log-*"))
        pages = b"".join(each.read_bytes() for each in (checkpoint, *files.glob("pages-*")))
        assert (b"old-orders" in pages, b"recent-orders" in pages) == (True, False)
        assert any(files.glob("mirror-*")) == (release in since(6))
    assert compressing == {1, 2}


@pytest.mark.parametrize("release", since(1))
def test_checkpoint_and_log_lead_to_the_state_digest_of_their_release(release: str, tmp_path: Path) -> None:
    manifest = stored_releases.load(release)
    found = stored_state(THIS, manifest.unpack(MEMBERS, tmp_path) / "member-1", cluster_id=CLUSTER_ID)
    assert found == StoredState(manifest.members[1].last_index, manifest.state_version, manifest.members[1].digest)


@pytest.mark.parametrize("name", [LOGGED, CHECKPOINTED])
@pytest.mark.parametrize("release", since(3))
def test_restored_member_has_the_state_digest_of_its_release(release: str, name: str, tmp_path: Path) -> None:
    manifest = stored_releases.load(release)
    found = stored_state(THIS, manifest.unpack(RESTORED, tmp_path) / name, cluster_id=CLUSTER_ID)
    member = manifest.restored[name]
    assert found == StoredState(member.last_index, manifest.state_version, member.digest)


@pytest.mark.parametrize("release", since(1))
async def test_killed_cluster_upgrades_with_all_its_contents_even_before_the_third_member_returns(
    release: str, tmp_path: Path
) -> None:
    manifest = load_expected(release)
    with manifest.cluster(tmp_path) as cluster:
        await cluster.restart(1, 2)
        await wait_for_version(cluster, versions.FLOOR)
        for number in (1, 2):
            await assert_answers(cluster[number], manifest.reads)
        await cluster.restart(3)
        await wait_for_version(cluster, versions.KNOWN)
        lift_bounds(manifest.reads)
        await assert_answers(cluster[3], manifest.reads)
        await assert_answers(cluster[1], manifest.changes)
        for number in cluster.members:
            metrics = await cluster.metrics(number)
            assert {name: metrics[name] for name in HELP_FROM_PEERS} == dict.fromkeys(HELP_FROM_PEERS, 0)


@pytest.mark.parametrize(
    ("release", "name"), [*((each, "plain") for each in since(3)), *((each, "encrypted") for each in since(4))]
)
async def test_backup_restores_with_all_its_contents(release: str, name: str, tmp_path: Path) -> None:
    manifest = load_expected(release)
    store = Store(str(manifest.unpack(BACKUPS, tmp_path) / name))
    with Cluster(tmp_path / "restored", members=1, settings=manifest.environment()) as cluster:
        succeeded(await store.restore(cluster[1], "--voters", "1", *key_flags(tmp_path, name)))
        await cluster.start_and_wait()
        await wait_for_version(cluster, versions.KNOWN)
        lift_bounds(manifest.reads)
        await assert_answers(cluster[1], manifest.reads + manifest.changes, is_restored=True)


@pytest.mark.parametrize("release", since(3))
async def test_backups_continue_in_the_stores_of_a_release(release: str, tmp_path: Path) -> None:
    manifest = stored_releases.load(release)
    manifest.unpack(BACKUPS, tmp_path)
    with manifest.cluster(tmp_path / "cluster") as cluster:
        await cluster.start_and_wait()
        for name in manifest.backups.keys() & {"plain", "encrypted"}:
            store, flags = Store(str(tmp_path / name)), key_flags(tmp_path, name)
            taken = succeeded(await (await store.start_backup(cluster, *flags, **manifest.environment())).end())
            verified = succeeded(await store.run("verify", "--backup", "all", *flags))
            assert {each["id"] for each in verified} == {*manifest.backups[name], taken["id"]}
