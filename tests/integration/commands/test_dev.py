"""`sybline dev`: reporting dead members, clean shutdown, and the demo."""

import asyncio
import http.client
import json
import os
import signal
import ssl
import subprocess
import urllib.request
from asyncio.subprocess import PIPE
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pika
import pytest
from pika.exceptions import AMQPConnectionError

from sybline.cli.dev import processes, session
from sybline.cli.dev.cluster import DevOptions, plan_cluster
from sybline.cli.dev.processes import MemberSupervisor
from sybline.v1 import mq_pb2
from tests.support.channels import Trust
from tests.support.client import Client
from tests.support.cluster import ADMIN, DRAIN_S, SYBLINE, http_get
from tests.support.ports import free_port
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration

START_S = 180.0  # of members and the show, on a slow machine
STOP_S = 90.0
# Nobody listens there: what is on this machine is not asked for through a proxy.
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "http_proxy": "http://127.0.0.1:9",
    "https_proxy": "http://127.0.0.1:9",
    "SYBLINE_GRPC__DRAIN_S": DRAIN_S,
}


class Dev:
    """A `sybline dev` as a child process; what it prints goes to files."""

    def __init__(self, directory: Path, first_port: int, *options: str, **environment: str) -> None:
        self.directory = directory
        self.outputs = [directory / name for name in ("stdout", "stderr")]
        command = [
            str(SYBLINE),
            "dev",
            f"--data-dir={directory / 'data'}",
            f"--grpc-port={first_port}",
            f"--http-port={first_port + 10}",
            f"--peer-port={first_port + 20}",
            *options,
        ]
        with self.outputs[0].open("wb") as out, self.outputs[1].open("wb") as err:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                env=ENVIRONMENT | environment,
                start_new_session=True,
            )

    @property
    def out(self) -> str:
        return self.outputs[0].read_text()

    @property
    def err(self) -> str:
        return self.outputs[1].read_text()

    async def members(self) -> dict[int, dict[str, Any]]:
        """Wait for the line of --output json and return the members by id."""
        await self.wait(lambda: self.out.endswith("\n"), "the line that says it serves")
        return {member["id"]: member for member in json.loads(self.out)["members"]}

    async def wait(self, condition: Callable[[], bool], what: str, deadline_s: float = START_S) -> None:
        def met_or_over() -> bool:
            return condition() or self.process.poll() is not None

        await wait_for(met_or_over, what=what, deadline_s=deadline_s)
        assert condition(), f"dev ended with {self.process.returncode}:\n{self.err}"

    async def wait_end(self) -> int:
        await wait_for(lambda: self.process.poll() is not None, what="the end of dev", deadline_s=STOP_S)
        assert self.process.returncode is not None
        return self.process.returncode

    def close(self) -> None:
        """Kill it; its members end by themselves."""
        self.process.kill()
        self.process.wait(STOP_S)


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Callable[..., Dev]]:
    """Start `sybline dev` in a directory and on ports of this test."""
    started: list[Dev] = []
    first_port = free_port(block=30)

    def start(*options: str, **environment: str) -> Dev:
        started.append(Dev(tmp_path, first_port, *options, **environment))
        return started[-1]

    yield start
    for each in started:
        each.close()


def read_page(url: str) -> str:
    with urllib.request.urlopen(url, timeout=60) as answer:
        text: str = answer.read().decode()
        return text


def lives(pid: int) -> bool:
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False
    return state != "Z"


async def wait_gone(*pids: int) -> None:
    await wait_for(lambda: not any(lives(pid) for pid in pids), what="the members' ends", deadline_s=STOP_S)


async def test_a_dead_member_is_reported_and_started_again_and_the_others_continue(
    dev: Callable[..., Dev], tmp_path: Path
) -> None:
    password_file = tmp_path / "password"
    running = dev("--members=3", "--output=json", "--restart", f"--password-file={password_file}")
    members = await running.members()
    told = json.loads(running.out)
    assert "Sybline" in await asyncio.to_thread(read_page, told.pop("console"))
    password = password_file.read_text().strip()
    assert told == {
        "amqp": f"amqp://sybline:{password}@{members[1]['amqp']}",
        "members": [members[1], members[2], members[3]],
        "admin": {"username": "sybline", "password_file": str(password_file)},
    }
    assert password_file.stat().st_mode & 0o777 == 0o600
    assert {tuple(member) for member in members.values()} == {
        ("id", "grpc", "http", "rest", "amqp", "management", "pid")
    }
    for member in members.values():
        await asyncio.to_thread(use_amqp, f"amqp://sybline:{password}@{member['amqp']}")
    os.kill(members[1]["pid"], signal.SIGKILL)
    async with Client(members[2]["grpc"]) as client:
        await client.login(password=password)
        await client.create_queue("dev")
        await client.publish("dev", b"a")
    await wait_until(lambda: serves(members[1]["http"]), what="member 1 serves again")
    async with Client(members[1]["grpc"]) as client:
        await client.login(password=password)
        assert await client.drain("dev") == [b"a"]
    running.process.send_signal(signal.SIGINT)
    assert await running.wait_end() == 0
    assert running.out.count("\n") == 1
    killed, (started, pid) = running.err.splitlines()[0], running.err.splitlines()[-1].split(", pid ")
    assert killed == f"sybline dev: member 1 (pid {members[1]['pid']}) was killed by SIGKILL"
    assert started == "sybline dev: member 1 started again"
    await wait_gone(int(pid), *(member["pid"] for member in members.values()))


def use_amqp(url: str, ca: Path | None = None) -> None:
    """Log in with a RabbitMQ client, and open a channel."""
    parameters = pika.URLParameters(url)
    assert (parameters.ssl_options is None) == (ca is None)
    if ca is not None:
        parameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile=ca))  # noqa: TID251 - as in an application
    parameters.stack_timeout = START_S
    with pika.BlockingConnection(parameters) as connection:
        assert connection.channel().is_open


async def test_guest_login_works_only_in_runs_started_with_the_guest_flag(
    dev: Callable[..., Dev], tmp_path: Path
) -> None:
    running = dev("--members=1", "--output=json", "--guest")
    await asyncio.to_thread(use_amqp, f"amqp://guest:guest@{(await running.members())[1]['amqp']}")
    assert (tmp_path / "data/has-guest").exists()
    running.process.terminate()
    assert await running.wait_end() == 0
    address = (await dev("--members=1", "--output=json").members())[1]["amqp"]
    with pytest.raises(AMQPConnectionError, match="Login was refused"):
        await asyncio.to_thread(use_amqp, f"amqp://guest:guest@{address}")
    assert not (tmp_path / "data/has-guest").exists()


async def serves(address: str) -> bool:
    status, _ = await asyncio.to_thread(http_get, f"http://{address}/readyz", None)
    return status == 200


async def test_printed_commands_and_example_program_work_verbatim(dev: Callable[..., Dev], tmp_path: Path) -> None:
    port = free_port()
    settings = {"SYBLINE_ADMIN_PASSWORD": "p@ss/word", "SYBLINE_AMQP__VIRTUAL_HOST": "shop"}
    running = dev("--members=1", f"--amqp-port={port}", **settings)
    await running.wait(lambda: "asyncio.run(main())" in running.out, "the commands")
    url = f"amqp://sybline:p%40ss%2Fword@127.0.0.1:{port}/shop"
    assert f"\nAMQP: {url}\n" in running.out
    await asyncio.to_thread(use_amqp, url)
    commands, _, program = running.out.partition("in another terminal:\n")[2].partition("\nOr from a program, with ")
    python, _, lines = program.partition(":\n")
    (tmp_path / "program.py").write_text(lines)
    commands += f"{python} {tmp_path / 'program.py'}\n"
    done = await asyncio.create_subprocess_exec(
        "bash", "-c", commands, cwd="/", env=ENVIRONMENT, stdout=PIPE, stderr=PIPE
    )
    out, err = await asyncio.wait_for(done.communicate(), START_S)
    assert (out, err) == (b"published: 1\nhello\nb'hello'\n", b"")


async def test_dev_exits_with_status_1_when_no_member_is_left(dev: Callable[..., Dev]) -> None:
    running = dev("--members=1", "--output=json")
    members = await running.members()
    os.kill(members[1]["pid"], signal.SIGKILL)
    assert await running.wait_end() == 1
    assert running.err.endswith("sybline dev: no member is left\n")


async def test_dev_exits_with_the_reason_if_a_member_cannot_start(dev: Callable[..., Dev], tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "member-1").write_text("in the way")
    running = dev("--members=1")
    assert await running.wait_end() == 1
    assert str(tmp_path / "data" / "member-1") in running.err
    assert "member 1 exited before it was ready" in running.err
    assert running.out == ""


async def test_member_readiness_timeout_error_includes_the_members_last_log_line(tmp_path: Path) -> None:
    first = free_port(block=30)
    options = DevOptions(
        members=3,
        directory=tmp_path,
        grpc_port=first,
        http_port=first + 10,
        peer_port=first + 20,
        password_file=tmp_path / "admin-password",
    )
    fleet = MemberSupervisor(plan_cluster(options, os.environ), report=print)
    await fleet.start(1)  # without a majority
    try:
        said = tmp_path / "member-1.log"
        await wait_for(lambda: "member_started" in said.read_text(), what="a member up")
        with pytest.raises(TimeoutError, match=r"member 1 is not ready.*, see .*log; last output: {.*event"):
            await fleet.wait_ready(1, deadline_s=0.2)
    finally:
        await fleet.stop()


async def test_ctrl_c_gives_members_their_raised_drain_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(processes, "STOP_S", 0.0)  # Only the raised drain time keeps the member from being killed.
    first, reports = free_port(block=30), list[str]()
    options = DevOptions(1, tmp_path, first, first + 10, first + 20, tmp_path / "admin-password")
    plans = plan_cluster(options, ENVIRONMENT | {"SYBLINE_AMQP__DRAIN_S": "120"})
    fleet = MemberSupervisor(plans, report=reports.append)
    running = session._DevSession(fleet, options, as_json=True, restart=False, with_demo=False)
    ending = asyncio.create_task(running.run())
    try:
        await wait_for(lambda: '"members"' in capsys.readouterr().out, what="the endpoints", deadline_s=START_S)
    finally:
        running._interrupt()
        status = await ending
    assert (status, reports) == (0, [])
    assert "member_stopped" in plans[0].log_path.read_text()


async def test_a_second_ctrl_c_stops_at_once(dev: Callable[..., Dev]) -> None:
    running = dev("--members=1", SYBLINE_GRPC__DRAIN_S="300")
    await running.wait(lambda: "Ctrl-C" in running.out, "the endpoints")
    running.process.send_signal(signal.SIGINT)
    await running.wait(lambda: "stopping" in running.err, "the hint")
    running.process.send_signal(signal.SIGINT)
    assert await running.wait_end() == 130


async def test_members_exit_when_the_dev_process_is_killed(dev: Callable[..., Dev]) -> None:
    running = dev("--members=1", "--output=json")
    members = await running.members()
    running.process.kill()
    await wait_gone(*(member["pid"] for member in members.values()))


async def test_cluster_keeps_running_if_the_demo_cannot_start(dev: Callable[..., Dev], tmp_path: Path) -> None:
    running = dev("--members=1", "--output=json")
    members = await running.members()
    password_file = tmp_path / "data" / "admin-password"
    async with Client(members[1]["grpc"]) as client:
        first = password_file.read_text().strip()
        await client.login(password=first)
        change = mq_pb2.ChangeCredentials(username=ADMIN, oldPassword=first, newPassword="another one")
        await client.call("ChangePassword", change)
    running.process.send_signal(signal.SIGTERM)
    assert await running.wait_end() == 0
    running = dev("--members=1", "--demo")
    await running.wait(lambda: "Ctrl-C" in running.out, "the endpoints")
    assert "no demo: the cluster rejected a request: " in running.err  # a slow machine may give up the login before


async def test_dev_starts_without_the_demo_after_manual_membership_changes(
    dev: Callable[..., Dev], tmp_path: Path
) -> None:
    running = dev("--members=3", "--output=json")
    members = await running.members()
    data, ports = tmp_path / "data", free_port(block=3)
    environment = {
        **ENVIRONMENT,
        "SYB_PASSWORD": (data / "admin-password").read_text().strip(),
        "SYBLINE_DEVELOPMENT": "true",
        "SYBLINE_MEMBER__CLUSTER_ID": "sybline-dev",
        "SYBLINE_MEMBER__ADDRESS": f"127.0.0.1:{ports}",
        "SYBLINE_MEMBER__DATA_DIR": str(tmp_path / "joiner"),
        "SYBLINE_PEER__SECRET_FILE": str(data / "cluster-secret"),
        "SYBLINE_LISTEN__PEER_PORT": str(ports),
        "SYBLINE_LISTEN__GRPC_PORT": str(ports + 1),
        "SYBLINE_LISTEN__HTTP_PORT": str(ports + 2),
    }

    def change(*arguments: str) -> None:
        command = [str(SYBLINE), "members", *arguments, "--server", members[1]["grpc"]]
        subprocess.run(command, env=environment, check=True, timeout=START_S, capture_output=True)

    joiner = subprocess.Popen([str(SYBLINE), "serve"], env=environment)
    try:
        await asyncio.to_thread(change, "add", f"127.0.0.1:{ports}")
    finally:
        joiner.terminate()
        joiner.wait(STOP_S)
    await asyncio.to_thread(change, "remove", "3")
    running.process.send_signal(signal.SIGTERM)
    assert await running.wait_end() == 0
    running = dev("--members=3", "--demo")
    await running.wait(lambda: "2 members serving until Ctrl-C" in running.out, "the endpoints")
    assert "member 3 was removed from the cluster: it is stopped" in running.err
    assert "no demo: the cluster has members that were not started by this `sybline dev`" in running.err


async def test_demo_succeeds_and_its_data_survives_a_restart_with_tls_enabled(
    dev: Callable[..., Dev], tmp_path: Path
) -> None:
    running = dev("--members=3", "--demo")
    await running.wait(lambda: "Ctrl-C" in running.out, "the endpoints")
    require_show(running.out, found="0 messages")
    running.process.send_signal(signal.SIGTERM)
    assert await running.wait_end() == 0

    running = dev("--members=3", "--tls", "--demo", "--output=json")
    members = await running.members()
    require_show(running.err, found="1 message")
    ca = Path(json.loads(running.out)["ca"])
    assert ca == tmp_path / "data" / "tls" / "ca-cert.pem"
    await asyncio.to_thread(use_amqp, json.loads(running.out)["amqp"], ca)
    url = f"{members[2]['http']}/livez"
    trust = Trust(ca.read_bytes())
    with urllib.request.urlopen(f"https://{url}", timeout=60, context=trust.http_context) as answer:
        assert answer.status == 200
    with pytest.raises((OSError, http.client.HTTPException)):
        urllib.request.urlopen(f"http://{url}", timeout=60)
    async with Client(members[2]["grpc"], trust=trust) as client:
        await client.is_leader()
    keys = list((tmp_path / "data" / "tls").rglob("*key.pem"))
    assert {path.stat().st_mode & 0o777 for path in keys} == {0o600}
    running.process.send_signal(signal.SIGTERM)
    assert await running.wait_end() == 0


def require_show(said: str, *, found: str) -> None:
    assert f"waiting from the last run: {found}\n" in said
    assert "(kill -9)" in said
    assert "delivered all 6, acked; nothing is lost" in said


async def test_port_0_takes_free_ports_and_the_members_find_each_other_after_a_restart(dev: Callable[..., Dev]) -> None:
    zeros = [f"--{name}-port=0" for name in ("grpc", "http", "peer", "rest", "amqp", "management", "console")]
    for _ in range(2):
        running = dev("--members=2", "--output=json", *zeros)
        members = await running.members()  # Two members are ready only if they reach each other.
        addresses = {each[key] for each in members.values() for key in ("grpc", "http", "rest", "amqp", "management")}
        assert len(addresses) == 10
        assert "in use" not in running.err
        running.process.terminate()
        assert await running.wait_end() == 0
