"""The test suite of rabbit-hole, the Go client under the Terraform provider and the Topology Operator."""

import asyncio
import json
import subprocess
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from tests.interop.amqp_suites.brokers import GUEST, Broker
from tests.interop.amqp_suites.management.scene import ALL, change
from tests.interop.amqp_suites.management.tools import build_go
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes

NAME = "rabbit-hole"
MODULE, VERSION = "github.com/michaelklishin/rabbit-hole/v3", "v3.5.0"
# Neither broker has these plugins here, and the specs would make one connect to hosts outside this machine.
_LEFT_OUT = "(?i)federation|shovel|/api/parameters"
_RUN_S = 900


def run(broker: Broker, work_dir: Path) -> Outcomes:
    """Prepare the broker as the suite's `bin/ci/before_build.sh` does, and return the outcome of each spec."""
    program = build_go(NAME, MODULE, VERSION, "test", "-vet=off", "-c", MODULE)
    change(broker, "PUT", "/vhosts/rabbit%2Fhole")
    change(broker, "PUT", "/users/policymaker", {"password": "policymaker", "tags": "policymaker"})
    for path in (f"%2F/{GUEST}", "%2F/policymaker", f"rabbit%2Fhole/{GUEST}"):
        change(broker, "PUT", f"/permissions/{path}", ALL)
    report = work_dir / f"{NAME}.json"
    options = ("seed=1", "no-color", f"skip={_LEFT_OUT}", f"json-report={report}", f"timeout={_RUN_S}s")
    asyncio.run(_run_forwarded(broker, [str(program), *(f"--ginkgo.{each}" for each in options)], work_dir))
    outcomes: Outcomes = {}
    for spec in json.loads(report.read_text())[0]["SpecReports"]:
        if spec["LeafNodeType"] == "It" and spec["State"] not in ("skipped", "pending"):
            name = f"{NAME}: {' / '.join((*spec['ContainerHierarchyTexts'][1:], spec['LeafNodeText']))}"
            name += f" (line {spec['LeafNodeLocation']['LineNumber']})" * (name in outcomes)
            outcomes[name] = PASSED if spec["State"] == "passed" else FAILED
    return outcomes


async def _run_forwarded(broker: Broker, command: list[str], work_dir: Path) -> None:
    """The suite has fixed ports. If another broker listens on one, this fails before the suite can reach it."""
    async with AsyncExitStack() as stack:
        for fixed, port in ((5672, urlsplit(broker.urls[0]).port), (15672, broker.management_port)):
            stack.enter_context(closing(await asyncio.start_server(partial(_forward, port), "localhost", fixed)))
        log = stack.enter_context((work_dir / f"{NAME}.log").open("wb"))
        environment = {"GOMEGA_DEFAULT_EVENTUALLY_TIMEOUT": "10s"}  # RabbitMQ updates its figures every 5 s.
        run_suite = partial(subprocess.run, command, cwd=work_dir, env=environment, stdout=log, stderr=log)
        await asyncio.to_thread(run_suite, timeout=_RUN_S + 60)


async def _forward(port: int | None, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    from_broker, to_broker = await asyncio.open_connection("127.0.0.1", port)
    await asyncio.gather(_copy(reader, to_broker), _copy(from_broker, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(ConnectionError):  # Closing passes the failure on.
        while chunk := await reader.read(1 << 16):
            writer.write(chunk)
            await writer.drain()
