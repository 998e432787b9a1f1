"""End to end on a real Kubernetes cluster, named by SYBLINE_E2E_KUBECONFIG: `python -m tests.e2e --image sybline:TAG`.

Installs the operator by its chart, plays scenarios under load, drains the queues, and prints the table and the
checker's report. The exit status is 0 only if nothing was lost, resurrected or stuck. A run with a long scenario ends
with a minute without changes, in which the operator may only refresh the status.
"""

import argparse
import asyncio
import contextlib
import importlib
import os
import pkgutil
import re
import secrets
import signal
import sys
import time
import traceback
from pathlib import Path
from types import FrameType

from charts.generate import VERSION
from tests.e2e.audit import FORBIDDEN, AuditTrail, account
from tests.e2e.chosen import use_or_exit
from tests.e2e.installation import (
    RELEASE,
    create_namespace,
    delete_leftovers,
    delete_namespace,
    install_operator,
    tell_state,
    upgrade_operator,
)
from tests.e2e.kube import Failed, Kube, Unsupported, ending, wait_for, warnings_in
from tests.e2e.life import Life, Scenario
from tests.e2e.measure import Meter, operator_page, operator_usage, rest
from tests.e2e.report import Table, describe
from tests.e2e.rights import TOO_MUCH, problems
from tests.support.checker import Report, check
from tests.support.load import Load, LoadSettings
from tests.support.needs import MUST_RUN

SCENARIOS = Path(__file__).parent / "scenarios"
FIRST = "core"
LEASE_S = 5.0
REST_S = 60.0
REFRESHES_MAX = 2  # Of status.observedAt, once a minute; both ends of the rest may have one.
DRAINED_S = 120.0
READS = frozenset({"get", "list", "dry-run", "dry-create"})  # as the operator counts requests
# How long clients wait for a quorum. A recovery from a lost one is offered only after minutes.
OUTAGE_S = 600.0
# Of a call. On a machine that also starts pods, a sound cluster may need some seconds for one.
CALL_S = 10.0
QUIET_S = 10.0
# On two cores, a higher rate starves the control plane, which every scenario waits for.
LOAD = LoadSettings(
    publishers=4,
    consumers=3,
    publish_every_s=0.1,
    fetch_every_s=0.2,
    lease_s=LEASE_S,
    log_in_s=OUTAGE_S,
    call_timeout_s=CALL_S,
)


def all_scenarios() -> list[Scenario]:
    """Return the scenarios of all modules beside core.py, the core first."""
    found = sorted(module.name for module in pkgutil.iter_modules([str(SCENARIOS)]))
    found.sort(key=lambda name: name != FIRST)
    modules = [importlib.import_module(f"tests.e2e.scenarios.{name}") for name in found]
    return [scenario for module in modules for scenario in module.SCENARIOS]


def choose(scenarios: list[Scenario], only: list[str], *, long: bool) -> list[Scenario]:
    """Return the scenarios to play.

    Raises:
        SystemExit: there is no scenario of this name.
    """
    if only:
        unknown = set(only) - {scenario.name for scenario in scenarios}
        if unknown:
            raise SystemExit(f"no such scenario: {', '.join(sorted(unknown))}; see --list")
        return [scenario for scenario in scenarios if scenario.name in only]
    return [scenario for scenario in scenarios if long or scenario.core]


async def live(life: Life, scenarios: list[Scenario], table: Table, *, seed: int, trail: AuditTrail | None) -> Report:
    """Play the scenarios under one load, and let the checker examine the whole history."""
    load = Load(life.addresses(), LOAD, seed=seed, trust=life.trust())
    try:
        await load.start()
        meter = Meter(life, load, trail)
        for scenario in scenarios:
            await _play(meter, scenario, table)
            if trail is None:  # after each scenario, because an operator that is started again counts from 0
                refused = forbidden(await asyncio.to_thread(operator_page, life.kube))
                assert not refused, f"the operator lacks a right: {refused}"
        if not all(scenario.core for scenario in scenarios):
            await _rest(life, meter, table)
        await load.stop_publishing()
        await load.stop()
        drained = await load.drain(deadline_s=DRAINED_S)
    finally:
        await load.close()
    return check(load.history, drained=drained, lease_s=LEASE_S, digests={})


async def _play(meter: Meter, scenario: Scenario, table: Table) -> None:
    """Play one scenario and note it.

    Raises:
        Failed, AssertionError: the scenario failed, or clients noticed one that they must not notice.
    """
    print(f"… {scenario.name}", flush=True)
    try:
        row = await meter.around(scenario)
    except Unsupported as error:
        if os.environ.get(MUST_RUN):
            raise
        print(f"not run: {error}", flush=True)
        table.skipped.append((scenario.name, str(error)))
        return
    table.rows.append(row)
    print(describe(row), flush=True)
    assert not (scenario.unnoticed and row.failed), f"{row.failed} publishes failed"


async def _rest(life: Life, meter: Meter, table: Table) -> None:
    """Wait for a minute in which only clients are busy.

    Raises:
        AssertionError: the operator wrote something, or neither log nor metrics show whether it did.
    """
    await asyncio.to_thread(_wait_until_quiet, life.kube)
    before = await asyncio.to_thread(operator_usage, life.kube)
    written_before = count_writes(await asyncio.to_thread(operator_page, life.kube))
    await _play(meter, Scenario("a minute of rest", rest(REST_S)), table)
    written_after = count_writes(await asyncio.to_thread(operator_page, life.kube))
    after = await asyncio.to_thread(operator_usage, life.kube)
    if before and after:
        share = (after.cpu_s - before.cpu_s) / REST_S
        table.fact("operator at rest: CPU", f"{share:.1%} of a core")
        table.fact("operator at rest: memory", f"{after.memory_bytes / 2**20:.0f} MiB")
    if not table.rows[-1].elections:  # a slow machine may cause one, and the status names the new leader
        check_rest(table.rows[-1].writes, written_before, written_after)


def _wait_until_quiet(kube: Kube) -> None:
    """Return once the operator has written nothing for QUIET_S. It may still report the end of the last scenario."""
    last: tuple[float, int | None] = (time.monotonic(), count_writes(operator_page(kube)))

    def is_quiet() -> bool:
        nonlocal last
        written = count_writes(operator_page(kube))
        if written != last[1]:
            last = (time.monotonic(), written)
        return time.monotonic() - last[0] >= QUIET_S

    wait_for("the operator writes nothing any more", is_quiet, deadline_s=REST_S)


def check_rest(logged: int | None, before: int | None, after: int | None) -> None:
    """Check that the operator only refreshed the status, by the audit log or, without one, by the operator's own count.

    Raises:
        AssertionError: the operator wrote something, or neither of them shows it.
    """
    if logged is None:
        assert before is not None, "neither an audit log nor the operator tells what it writes"
        assert after is not None, "the operator does not tell any more what it writes"
        assert after >= before, "the operator was started anew in a time of rest"
        logged = after - before
    assert logged <= REFRESHES_MAX, f"the operator wrote {logged} times in a minute of rest"


def count_writes(page: str) -> int | None:
    """Return how many requests on a page of metrics were not reads; None: the page has no count.

    Requests for a Lease are among them. A single operator has no Lease.
    """
    series = re.findall(r'^sybline_operator_api_requests_total\{.*?verb="([^"]+)".*?\} (\S+)$', page, re.MULTILINE)
    return sum(int(float(value)) for verb, value in series if verb not in READS) if series else None


def forbidden(page: str) -> list[str]:
    """Return the lines on a page of metrics that count requests which the operator had no right to make."""
    return re.findall(rf'^sybline_operator_api_requests_total\{{.*code="{FORBIDDEN}".*$', page, re.MULTILINE)


def _run(life: Life, scenarios: list[Scenario], table: Table, chosen: argparse.Namespace) -> None:
    delete_leftovers()
    create_namespace(life.kube)
    with contextlib.ExitStack() as stack:
        trail = None
        if chosen.audit_log:
            user = account(life.kube.namespace, RELEASE)
            trail = stack.enter_context(contextlib.closing(AuditTrail(chosen.audit_log, user)))
        install_operator(life.kube, chosen.operator_image, life.image)
        available_s = life.install()
        assert not (warnings := warnings_in(life.kube)), f"a healthy start leaves warnings: {warnings}"
        table.fact("from apply to Available", f"{available_s:.1f} s")
        print(f"available after {available_s:.1f} s", flush=True)
        table.verdict = asyncio.run(live(life, scenarios, table, seed=chosen.seed, trail=trail))
        assert table.verdict.is_clean, table.verdict
        if trail:
            _compare_rights(life.kube, trail, table, is_whole=scenarios == all_scenarios() and not table.skipped)
    life.uninstall()
    table.is_complete = True


def _compare_rights(kube: Kube, trail: AuditTrail, table: Table, *, is_whole: bool) -> None:
    """Note the rights that the operator did not use. Only a run of all scenarios can show that one is not needed.

    Raises:
        AssertionError: a request was forbidden, or the log is empty; after all scenarios also if a right is not needed.
    """
    if is_whole:
        upgrade_operator(kube, "replicas=2")  # with which the chart grants the most
    found = problems(kube.namespace, RELEASE, trail.read())
    table.fact("rights of the operator", "; ".join(found) or "granted as used")
    wrong = [problem for problem in found if is_whole or not problem.startswith(TOO_MUCH)]
    assert not wrong, wrong


def parse(words: list[str]) -> argparse.Namespace:
    """Return the arguments."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e",
        description=__doc__.splitlines()[0],
        epilog="SYBLINE_E2E_IMAGE, …_OPERATOR_IMAGE and …_AUDIT_LOG are the defaults (tests/e2e/cluster.py sets them).",
        allow_abbrev=False,
    )
    known = {name: os.environ.get(f"SYBLINE_E2E_{name}") for name in ("IMAGE", "OPERATOR_IMAGE", "AUDIT_LOG")}
    for flag, name, text in (
        ("--image", known["IMAGE"] or f"sybline:{VERSION}", "the broker's, loaded into the nodes"),
        ("--operator-image", known["OPERATOR_IMAGE"] or f"sybline-operator:{VERSION}", "likewise"),
    ):
        parser.add_argument(flag, default=name, metavar="NAME:TAG", help=f"{text} (%(default)s)")
    parser.add_argument(
        "--audit-log",
        type=Path,
        default=known["AUDIT_LOG"] or None,
        metavar="FILE",
        help="of the API server, to count the operator's writes",
    )
    parser.add_argument("--seed", type=int, default=secrets.randbits(31))
    parser.add_argument("--long", action="store_true", help="all scenarios, not only the core")
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME", help="these scenarios")
    parser.add_argument("--list", action="store_true", help="print the scenarios' names")
    parser.add_argument("--no-tls", action="store_true", help="a cluster that speaks plain text")
    parser.add_argument("--report", type=Path, metavar="FILE", help="write the table there as well")
    return parser.parse_args(words)


def main() -> int:
    """Run everything. The exit status is 0 if there was no problem."""
    chosen = parse(sys.argv[1:])
    scenarios = all_scenarios()
    if chosen.list:
        print("\n".join(f"{'core' if s.core else 'long'}  {s.name}" for s in scenarios))
        return 0
    scenarios = choose(scenarios, chosen.only, long=chosen.long)
    use_or_exit()
    signal.signal(signal.SIGTERM, _end)  # a run that is interrupted still reports, and cleans up
    kube = Kube(f"sybline-e2e-{secrets.token_hex(3)}")
    life = Life(kube, chosen.image, tls=not chosen.no_tls)
    table = Table(f"End to end, seed {chosen.seed}, {'TLS' if life.tls else 'plain text'}")
    print(f"seed {chosen.seed}, namespace {kube.namespace}", flush=True)
    try:
        _run(life, scenarios, table, chosen)
    except Failed, AssertionError:
        traceback.print_exc()
    finally:
        ending.clear()
        if not table.is_complete:
            tell_state(kube)
        _publish(table, chosen.report)
        delete_namespace(kube)
    return 0 if table.is_complete else 1


def _publish(table: Table, file: Path | None) -> None:
    print(f"\n{table.markdown()}", flush=True)
    if file:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(table.markdown())


def _end(number: int, _: FrameType | None) -> None:
    ending.set()  # for the thread that plays a scenario
    raise SystemExit(128 + number)


if __name__ == "__main__":
    sys.exit(main())
