"""Programs whose behaviour a release has changed do the same as on the last release."""

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest

import sybline
from sybline.v1 import accounts_pb2 as accounts
from sybline.v1 import queues_pb2 as pb
from tests.frameworks.comparison import environments
from tests.frameworks.comparison.harness import Side, compare_with_release
from tests.support.admin_cli import ask
from tests.support.balancer import Balancer
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "-m celery -A upgrade_app worker --pool=solo --without-mingle --without-gossip -Q celery"
PASSWORD = "a-password-of-tests"


async def jobs(side: Side) -> None:
    side.python_of = environments.developer_python  # It also has the packages of the operator.
    await side.broker.create_queue("small", max_messages=5)
    await side.broker.create_queue("celery")
    await ask(
        side.cluster.addresses[0], "Queues.ConfigureQueue", pb.ConfigureQueueRequest(name="celery", job_defaults=True)
    )
    shell = side.shell("shell", "upgrade_app")
    await shell.run("send_unique_calls(); send_late_run(); overfill_queue(); sent = send_expiring_task()")
    side.start("worker", *WORKER.split())
    await shell.run("read_expired_task(*sent); run_expiring_actor(); apply_eagerly(); build_pod()")

    async def is_idle() -> bool:
        return not any([(await side.broker.queue_info(each)).leased for each in ("celery", "default")])

    await side.wait(is_idle, "the workers have acked")
    for job, queue in {"task": "celery-dlq", "actor": "default.XQ"}.items():
        side.note(f"dead letters of an expired unique {job}", (await side.broker.queue_info(queue)).ready)


async def schedulers(side: Side) -> None:
    await side.shell("shell", "own_tick_app").run("run_two_schedulers()")


async def administration(side: Side) -> None:
    address = side.cluster.addresses[0]
    right = accounts.Right(action="GetMessages", allow=["*"], deny=["denied"])
    await ask(address, "Accounts.PutRole", accounts.PutRoleRequest(name="most", rights=[right]))
    user = accounts.CreateUserRequest(username="ann", password=PASSWORD, roles=["most"])
    await ask(address, "Accounts.CreateUser", user)

    async def allow(consumer: str) -> None:
        request = pb.SetQueueAccessRequest(name="restricted", access=pb.QueueAccess(consumers=[consumer]))
        await ask(address, "Queues.SetQueueAccess", request)

    for queue in (queues := ("denied", "restricted")):
        await side.broker.create_queue(queue)
    await allow("ann")
    for queue in queues:
        await ask(address, "Queues.ConfigureQueue", pb.ConfigureQueueRequest(name=queue, job_defaults=True))
    await allow(ADMIN)
    async with sybline.connect(f"sybline://ann:{PASSWORD}@{address}") as ann:
        for queue in queues:
            await side.broker.publish(queue, b"", ttl=0.01)
            try:
                async with ann.consume(f"{queue}-dlq") as consumer:
                    await anext(aiter(consumer))
                side.note(f"access to the dead letters of a {queue} queue", "allowed")
            except sybline.PermissionDeniedError:
                side.note(f"access to the dead letters of a {queue} queue", "denied")

    await side.broker.create_queue("limited", rate_limit="50/s")
    await side.broker.publish_many("limited", [b""] * 4_000)
    limited = await ask(address, "Queues.GetQueue", pb.GetQueueRequest(name="limited"))
    side.note("backlog at a rate limit", limited.queue.flow.backlog)


async def neighbours(side: Side) -> None:
    slow, other = (side.shell(name, "neighbours_app") for name in ("slow", "other"))
    calls = "send_behind_a_partial(); ask_for_a_direct_reply(); send_under_opentelemetry(); send_beneath_hooks()"
    await asyncio.gather(slow.run("send_over_a_slow_link()"), other.run(f"send_behind_a_time_limit(); {calls}"))
    for place in ("before", "after"):  # Only the first of the equal jobs is ready.
        assert side.notes()[f"jobs of dramatiq under a tracer {place} ours"] == [[True]]


async def revocations(side: Side) -> None:
    address, command = side.cluster.addresses[0], WORKER.replace("upgrade_app", "revoking_app").split()
    right = accounts.Right(action="SubmitBatchedMessages", allow=["reply.celery.pidbox/*"])
    await ask(address, "Accounts.PutRole", accounts.PutRoleRequest(name="replier", rights=[right]))
    user = accounts.CreateUserRequest(username="ann", password=PASSWORD, roles=["replier"])
    await ask(address, "Accounts.CreateUser", user)
    worker, shell = side.start("first", *command), side.shell("shell", "revoking_app")
    await shell.run("work.delay('the first task')")
    await side.wait_for_notes("runs of the first task")
    await shell.run("revoke()")
    await worker.stop()
    await asyncio.sleep(1)  # A task has its time in whole seconds.
    await shell.run("send_later_tasks()")
    await shell.run(f"forge_record('amqp://ann:{PASSWORD}@127.0.0.1:{side.cluster[1].amqp_port}')")
    side.start("second", *command)
    await side.wait_for_notes("runs of the last task")


async def fixtures(side: Side) -> None:
    side.python_of = environments.developer_python  # The fixtures start a member.
    side.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    shutil.copy(Path(__file__).with_name("programs") / "released_project_tests.py", side.directory / "test_project.py")
    (tests := side.start("pytest", "-m", "pytest", "-q", "--basetemp=base")).is_stopping = True
    await tests.stop()
    assert len(side.notes()) == 4


class StallingLink(Balancer):
    def __init__(self, address: str) -> None:
        super().__init__([address])
        self.is_open = asyncio.Event()
        self.is_open.set()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while (data := await reader.read(1 << 16), await self.is_open.wait())[0]:
                writer.write(data)


async def stall(side: Side) -> None:
    await side.broker.create_queue("celery", max_attempts=1, dead_letters=True)
    shell, address = (
        side.shell("shell", "stall_app"),
        urlsplit(side.environment["BROKER_URL"]).netloc.rpartition("@")[2],
    )
    async with StallingLink(address) as link:
        side.environment["BROKER_URL"] = side.environment["BROKER_URL"].replace(address, link.address)
        side.start("worker", *WORKER.replace("upgrade", "stall").replace("solo", "threads").split())
        await shell.run("result = charge.apply_async(link_error=refund.s())")
        await side.wait_for_notes("runs of the task behind a stalled link")
        link.is_open.clear()
        await asyncio.sleep(18)  # Even a worker that cannot resume leaves a member after 15 s.
        link.is_open.set()
        await asyncio.sleep(8)  # It then polls for orphans.
        (side.directory / "released").touch()
        await shell.run("result.get(propagate=False); note('state of the task behind a stalled link', result.state)")


async def shutdown(side: Side) -> None:
    """A worker that never reconnects outlasts a pause of its member. Then a machine shuts down with both."""
    member, command = side.cluster[1], WORKER.replace("upgrade", "stall").split()
    shell, side.environment["NO_RETRY"] = side.shell("shell", "stall_app"), "1"
    worker = side.start("first", *command)
    await shell.run("sleep.delay(0).get()")
    member.pause()
    await asyncio.sleep(9)  # A worker that resumes leaves a member after 5 s, and others after 15 s.
    member.resume()
    await shell.run("sleep.delay(1).get()")
    await worker.stop()

    del side.environment["NO_RETRY"]
    worker = side.start("second", *command)
    await shell.run("sleep.delay(8)")
    await side.wait_for_notes("runs of 8 seconds")
    worker.terminate()
    await asyncio.gather(asyncio.to_thread(member.stop), worker.stop())
    await side.cluster.start_and_wait()
    left = await side.broker.queue_info("celery")
    side.note("jobs left after a shutdown", left.ready + left.leased)


async def readers(side: Side) -> None:
    url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{side.cluster.addresses[0]}"
    await side.shell("shell", "reading_app").run(
        f"receive_under_a_frozen_clock({url!r}); compare_incarnations({url!r})"
    )


async def namespace(side: Side) -> None:
    side.layers = ["celery-5.6"]  # Celery 5.7 prefers the assigned value.
    await side.shell("shell", "namespace_app").run("send_with_both()")


@pytest.mark.parametrize(
    "scenario",
    [jobs, schedulers, administration, neighbours, revocations, fixtures, stall, shutdown, readers, namespace],
)
async def test_an_upgrade_changes_nothing(tmp_path: Path, scenario) -> None:
    await compare_with_release(tmp_path, scenario, packages=["beat"])
