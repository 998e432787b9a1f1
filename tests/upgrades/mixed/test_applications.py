"""Applications with either package keep working while the members roll from the last release to this tree and back."""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

import sybline
from tests.support.cluster import Cluster
from tests.support.job_apps import JobApp
from tests.support.releases import LATEST_VERSION, THIS, installed
from tests.support.upgrades import membership, replace_program
from tests.upgrades.mixed.applications import MODULE, WORKER, grpc_url, running, wait_for_exit

pytestmark = [pytest.mark.integration, pytest.mark.slow]
PACKAGES = ("old", "new")


async def test_no_task_is_lost_or_starts_twice_through_an_upgrade_and_its_rollback(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    released = await asyncio.to_thread(installed)
    cluster = own_cluster(amqp=True, settings={"SYBLINE_MEMBER__MAX_STATE_VERSION": str(LATEST_VERSION)})
    for member in cluster.members.values():
        member.program = released.program
    await cluster.start_and_wait()
    app = JobApp(tmp_path, MODULE, ";".join(map(cluster.amqp_url, cluster.members)))
    urls = {"BROKER_URL": app.url, "SYBLINE_URL": grpc_url(cluster)}

    async def wait_for_progress() -> None:
        """Wait until each sender has sent another task, and each worker has run one."""
        sent, done = len(app.notes("sent")), len(app.notes("done"))

        def has_all() -> bool:
            assert [each.poll() for each in (*senders, *workers)] == [None] * 4
            sending = {name.partition("-")[0] for (name,) in app.notes("sent")[sent:]}
            return sending == {package for _, package in app.notes("done")[done:]} == set(PACKAGES)

        await app.wait(has_all, "both packages send and run tasks")

    with ExitStack() as stack:

        def start(package: str, *arguments: str):
            return stack.enter_context(running(tmp_path, package, *arguments, **urls))

        workers = [start(each, "-m", *WORKER, "--concurrency=3", f"--hostname={each}") for each in PACKAGES]
        senders = [start(each, "-c", f"from {MODULE} import *; keep_sending({each!r})") for each in PACKAGES]
        await wait_for_progress()
        for release in (THIS, released):
            for member in cluster.members:
                await replace_program(cluster, member, release)
                await wait_for_progress()
            assert (await membership(cluster, 1)).state_version == LATEST_VERSION
        (tmp_path / "stop").touch()
        assert [await wait_for_exit(each) for each in senders] == [0, 0]
        async with sybline.connect(grpc_url(cluster)) as broker:
            await app.wait_until_empty(broker)
            assert (await broker.queue_info("jobs-dlq")).ready == 0
    print(f"{len(app.notes('sent'))} tasks")
    assert Counter(app.notes("start")) == Counter(app.notes("sent")) == Counter(each[:1] for each in app.notes("done"))
