"""`make bench ONLY=soak`: workers and readers through shortened timers, rolling restarts and rotating credentials.

Members and workers restart in turn during the first part. In the second, probes wait for the timers that workers
do not reach. In the third, only the workers run, so that growth shows.
"""

import argparse
import asyncio
import itertools
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import sybline
from tests.faults.soak import console, probes, programs, timers
from tests.faults.soak.limited import LimitedQueue
from tests.support.certificates import IDENTITY, Authority, SecretVolume
from tests.support.channels import Trust
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster, http_get
from tests.support.issuer import Issuer
from tests.support.ports import free_port
from tests.support.redis_server import RedisServer
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S, wait_for

WORKERS: Final = ("jobs", "readers", "amqp", "celery")
ATTEMPTS: Final = 2  # Of a poison message.
ROTATION_S: Final = 4.0
AUTHORITIES: Final = 8  # They take turns, and five are trusted at a time.
GROWTH_MIB_MAX: Final = 16
Effects = list[list[str]]  # Kind, name and process.


def judge(effects: Effects, sent: set[str]) -> list[str]:
    """Return what is wrong with the effects of the jobs and events that were sent."""
    found = [f"{name} was never handled" for name in sorted(sent - handled(effects))]
    counts = Counter((kind, name, pid if kind == "event" else "") for kind, name, pid in effects)
    most = {"start": 1, "event": 1, "crash": ATTEMPTS}
    found += [f"{kind} of {name}: {n} times" for (kind, name, _), n in counts.items() if n > most.get(kind, n)]
    for group in {name.partition("/")[0] for name in sent if name.startswith("group")}:
        steps = [
            (int(name.partition("/")[2]), kind == "done") for kind, name, _ in effects if name.startswith(f"{group}/")
        ]
        if steps != sorted(steps):
            found.append(f"the jobs of {group} overlapped, or ran out of order")
    return found


def handled(effects: Effects) -> set[str]:
    return {name for kind, name, _ in effects if kind in ("done", "event")}


class Soak:
    """A cluster, its credentials and its workers."""

    def __init__(self, directory: Path, issuer: Issuer) -> None:
        self.directory, self.issuer = directory, issuer
        self.authorities = [Authority() for _ in range(AUTHORITIES)]
        self.volumes = [SecretVolume(directory / each, self.authorities[0].issue()) for each in ("member", "client")]
        self.rotate(0)
        tls = {
            "ENABLED": "true",
            "DIRECTORY": str(directory / "member"),
            "PEER_IDENTITY": IDENTITY,
            "CLIENT_AUTH": "optional",
            "CLIENT_LOGIN": "common_name",
            "CHECK_S": "0.5",
        }
        settings = issuer.environment() | {f"SYBLINE_TLS__{key}": tls[key] for key in tls}
        trust = Trust(b"".join(each.pem for each in self.authorities))
        self.environment = {"PYTHONPATH": str(ROOT), timers.RECORD: os.environ[timers.RECORD]}
        settings["SYBLINE_REST__ORIGINS"] = "*"
        self.cluster = self._build_cluster("cluster", settings, trust=trust, amqp=True)
        self.url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{','.join(self.cluster.addresses)}"
        self.amqp_urls = [*map(self.cluster.amqp_url, self.cluster.members)]
        self.workers: dict[str, subprocess.Popen[bytes]] = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        self.sent: set[str] = set()
        self.is_publishing = True
        (directory / "effects").touch()

    def _write_program(self, kind: str) -> Path:
        """Return the command `sybline` with the shortened timers of a member or a console."""
        code = f"import tests.faults.soak.timers as t; t.run_sybline(t.{kind})"
        program = self.directory / f"sybline-{kind.lower()}"
        program.write_text(f"#!/bin/sh\nexec '{sys.executable}' -c '{code}' \"$@\"\n")
        program.chmod(0o700)
        return program

    def _build_cluster(self, name: str, settings: dict[str, str], **options: Any) -> Cluster:
        cluster = Cluster(self.directory / name, settings=timers.ENVIRONMENT | self.environment | settings, **options)
        for member in cluster.members.values():
            member.program = self._write_program("MEMBER")
        return cluster

    def effects(self) -> Effects:
        return [line.split() for line in (self.directory / "effects").read_text().split("\n")[:-1]]

    def rotate(self, step: int) -> None:
        trusted = [self.authorities[(step // 2 + each) % AUTHORITIES] for each in (0, -2, -1, 1, 2)]
        self.volumes[0].update(trusted[0].issue(ends_s=timers.CREDENTIAL_S), *trusted)
        self.volumes[1].update(trusted[0].issue(identity="", common_name=ADMIN, ends_s=timers.CREDENTIAL_S), *trusted)
        (new := self.directory / "token.new").write_text(self.issuer.token(timers.CREDENTIAL_S))
        self.issuer.token_response = {"access_token": new.read_text(), "refresh_token": "refresh"}
        new.replace(self.directory / "token")
        if step * ROTATION_S > timers.CREDENTIAL_S:  # One more certificate that was in use has expired.
            timers.record("certificate")

    async def keep_rotating(self) -> None:
        for step in itertools.count(1):
            await asyncio.sleep(ROTATION_S)
            self.rotate(step)

    async def start(self, name: str) -> "subprocess.Popen[bytes]":
        process = self._spawn(name, sys.executable, "-m", programs.__name__, name)
        ready = ["ready", name, str(process.pid)]
        await wait_for(lambda: ready in self.effects() or process.poll() is not None, what=name, deadline_s=HANG_S)
        return process

    def _spawn(self, name: str, *command: str | Path) -> "subprocess.Popen[bytes]":
        environment = {
            **self.environment,
            "MEMBERS": ",".join(self.cluster.addresses),
            "AMQP_URLS": ",".join(self.amqp_urls),
        }
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes.append(
                subprocess.Popen(
                    command, cwd=self.directory, env=environment, stdout=log, stderr=log, start_new_session=True
                )
            )
        return self.processes[-1]

    async def replace(self, name: str) -> None:
        """Start a worker, and then stop its predecessor, as a rolling update does."""
        old, self.workers[name] = self.workers.get(name), await self.start(name)
        if old is not None:
            await asyncio.sleep(1)
            assert old.poll() is None, f"{name} has exited"
            old.terminate()
            assert await wait_for_exit(old) == 0, f"{name} has failed"

    async def keep_crashing(self, broker: sybline.Broker) -> None:
        for number in itertools.count():
            if not number % ATTEMPTS:
                await broker.publish("poison", f"poison/{number}".encode())
            assert await wait_for_exit(await self.start("poison")) == -signal.SIGKILL

    async def keep_publishing(self, broker: sybline.Broker) -> None:
        with programs.build_celery(self.amqp_urls, str(self.directory / programs.CA)) as app:
            for step in itertools.takewhile(lambda _: self.is_publishing, itertools.count()):
                names = {f"{each}/{step}": (each, "") for each in programs.STREAMS}
                if not step % 24:
                    names |= {f"group{each}/{step}": ("jobs", str(each)) for each in range(3)}
                    names[f"amqp/{step}"] = "amqp", ""
                    self.sent.add(task := f"celery/{step}")
                    await asyncio.to_thread(app.send_task, "work", (task,), countdown=2)
                self.sent |= names.keys()
                sending = [broker.publish(key, name.encode(), group=group) for name, (key, group) in names.items()]
                await asyncio.gather(*sending, broker.publish("busy", bytes(200_000)), asyncio.sleep(0.25))

    async def restart_members(self) -> None:
        for number, member in self.cluster.members.items():
            assert await asyncio.to_thread(member.stop) == 0
            member.start()
            await self.cluster.wait_serving(number)

    async def visit_console(self, broker: sybline.Broker) -> list[str]:
        issuer, address = self.issuer, f"127.0.0.1:{free_port()}"
        issuer.discovery |= {"authorization_endpoint": f"{issuer.url}/authorize", "token_endpoint": issuer.url}
        self.workers["console"] = self._spawn(
            "console",
            *(self._write_program("CONSOLE"), "console", "--listen", address),
            *(f"--server={each}" for each in self.cluster.addresses),
            f"--ca={programs.CA}",
            *("--oidc-issuer", issuer.url, "--oidc-client-id", "console", "--oidc-ca", issuer.ca_file),
        )
        async with asyncio.timeout(HANG_S):
            await probes.poll(lambda: asyncio.to_thread(http_get, f"http://{address}", None), lambda page: page[0])
        return await console.visit(f"http://{address}", f"https://127.0.0.1:{self.cluster[2].http_port}", broker)

    async def cause_outages(self) -> None:
        with ExitStack() as stack:
            stack.callback((redis := RedisServer(self.directory / "redis").start()).stop)
            sessions = {"STORE": "redis", "REALM": "soak", "TOKEN_DURATION_S": "50"}
            settings = {f"SYBLINE_SESSIONS__{key}": value for key, value in sessions.items()}
            settings["REDIS_IP"] = f"redis://127.0.0.1:{redis.port}"
            await (lone := stack.enter_context(self._build_cluster("lone", settings, members=1))).start_and_wait()
            await probes.outages(lone, redis)

    async def probe(self, broker: sybline.Broker) -> list[str]:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))  # Some probes block for a long time.
        repeated = probes.Probes(self.cluster, broker, self.issuer, self.url, self.directory / programs.CA)
        found = await asyncio.gather(
            self.visit_console(broker), probes.report(self.cause_outages), *map(probes.repeat, repeated)
        )
        print("firings:", firings := timers.count_firings(), flush=True)
        rare = [f"{timer} fired {count} times" for timer, count in firings.items() if count < timers.FIRINGS_MIN]
        return [*itertools.chain(*found), *rare]

    async def measure_mib(self, seconds: float) -> Counter[str]:
        """Return the peaks of memory and disk during this time."""
        peaks = Counter[str]()
        for _ in range(round(seconds)):
            await asyncio.sleep(1)
            with suppress(FileNotFoundError):  # Compaction has removed a file.
                peaks |= self._sample_mib()
        return peaks

    def _sample_mib(self) -> Counter[str]:
        sizes = {f"memory of {name}": resident_bytes(each.pid) for name, each in self.workers.items()}
        for number, member in self.cluster.members.items():
            sizes[f"memory of member {number}"] = member.resident_bytes()
            sizes[f"disk of member {number}"] = sum(each.stat().st_size for each in member.data_dir.rglob("*"))
        return Counter({name: size >> 20 for name, size in sizes.items()})

    async def exercise(self, broker: sybline.Broker, rounds: int, steady_s: float) -> list[str]:
        for name in ("jobs", "amqp", "busy", "dead"):
            await broker.create_queue(name)
        await broker.create_queue("poison", max_attempts=ATTEMPTS, dead_letter_routing_key="dead")
        for name in programs.STREAMS:
            await broker.create_queue(name, queue_type="stream", retention_ms=60_000)
        await asyncio.gather(*map(self.replace, WORKERS))
        async with asyncio.TaskGroup() as tasks:
            publishing = tasks.create_task(self.keep_publishing(broker))
            endless = [tasks.create_task(each) for each in (self.keep_crashing(broker), broker.consume("busy").run(id))]
            endless.append(tasks.create_task((limited := LimitedQueue(broker)).run()))
            for number in range(rounds):
                began_s = time.monotonic()
                await asyncio.gather(self.restart_members(), *map(self.replace, WORKERS))
                print(f"round {number + 1}: {time.monotonic() - began_s:.0f} s", flush=True)
            findings = await self.probe(broker) if steady_s else []
            before, after = await self.measure_mib(steady_s / 2), await self.measure_mib(steady_s / 2)
            self.is_publishing = False
            await publishing
            ends_s = time.monotonic() + HANG_S
            while time.monotonic() < ends_s:
                if (dead := (await broker.queue_info("dead")).ready) and self.sent <= handled(self.effects()):
                    break
                await asyncio.sleep(0.5)
            for task in endless:
                task.cancel()
        print(dict(Counter(kind for kind, _, _ in self.effects())), f"{dead} dead letters, {limited.jobs} limited jobs")
        growth = {name: f"{name}: {before[name]} MiB, then {after[name]}" for name in after}
        print(*growth.values(), sep="\n")
        return [
            *findings,
            *judge(self.effects(), self.sent),
            *limited.findings(),
            *([] if dead else ["no poison message was dead-lettered"]),
            *(f"{name} has exited" for name, each in self.workers.items() if each.poll() is not None),
            *(f"member {each.id} has exited" for each in self.cluster.members.values() if not each.is_running),
            *(text for name, text in growth.items() if after[name] > before[name] + GROWTH_MIB_MAX),
        ]


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def wait_for_exit(process: "subprocess.Popen[bytes]") -> int:
    await wait_for(lambda: process.poll() is not None, what=f"the end of {process.args}", deadline_s=HANG_S)
    return process.returncode


async def run(directory: Path, *, rounds: int, steady_s: float) -> list[str]:
    """Return the findings."""
    with Issuer(directory / "issuer") as issuer, (soak := Soak(directory, issuer)).cluster as cluster:
        rotating = asyncio.create_task(soak.keep_rotating())
        try:
            await cluster.start_and_wait()
            async with sybline.connect(soak.url, ca=directory / programs.CA) as broker:
                return await soak.exercise(broker, rounds, steady_s)
        finally:
            rotating.cancel()
            for process in soak.processes:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="of rolling restarts")
    parser.add_argument("--minutes", type=float, default=10, help="of steady load; 0 also skips the probes")
    chosen, directory = parser.parse_args(), Path(tempfile.mkdtemp(prefix="sybline-soak-"))
    print(f"the logs are in {directory}", flush=True)
    os.environ[timers.RECORD] = str(directory / "firings")
    timers.shorten(timers.CELERY)
    findings = asyncio.run(run(directory, rounds=chosen.rounds, steady_s=60 * chosen.minutes))
    print("\n".join(findings) or "no findings")
    return int(bool(findings))


if __name__ == "__main__":
    sys.exit(main())
