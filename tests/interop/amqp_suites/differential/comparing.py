"""Runs each probe against RabbitMQ and against the broker under test, and compares the transcripts.

With RabbitMQ as the broker under test, this shows whether the probes are deterministic.
"""

import contextlib
import difflib
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import Broker
from tests.interop.amqp_suites.differential import consuming, dead_letters, declaring, publishing, refusals
from tests.interop.amqp_suites.differential.client import MISSING, Probe
from tests.interop.amqp_suites.differential.intended import INTENDED
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection

CONCURRENT_PROBES = 8
REFERENCE_RERUNS = 2
STOPPED = "STOPPED"
AS_INTENDED = "differs as intended"
PROBES: dict[str, Callable[[Probe], None]] = {
    name.removeprefix("probe_"): function
    for module in (declaring, publishing, consuming, dead_letters, refusals)
    for name, function in vars(module).items()
    if name.startswith("probe_")
}
assert set(INTENDED) <= set(PROBES), set(INTENDED) - set(PROBES)


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    names = list(filter(selection.includes, PROBES))
    is_reference = broker.name == "rabbitmq"
    with contextlib.nullcontext(broker) if is_reference else brokers.rabbitmq(work_dir / "reference") as reference:
        expected = _record_all(reference, names, work_dir / "expected.txt")
        actual = _record_all(broker, names, work_dir / "actual.txt")
        for name in () if is_reference else names:
            # On a busy machine, RabbitMQ itself varies. The broker under test gets no second try.
            for _ in range(REFERENCE_RERUNS):
                if judge(expected[name], actual[name], INTENDED.get(name))[0] != FAILED:
                    break
                print(f"{name} differs, so RabbitMQ runs it again")
                expected[name] = _record(reference, name)
    outcomes, report = {}, []
    for name in names:
        outcomes[name], why = judge(expected[name], actual[name], None if is_reference else INTENDED.get(name))
        if outcomes[name] == FAILED:
            lines = list(difflib.unified_diff(expected[name], actual[name], n=4, lineterm=""))[2:] or expected[name]
            report += [f"--- {name}: {why}", *("  ..." if line.startswith("@@") else line for line in lines), ""]
    if report:
        report.insert(0, f"> is sent and < received, on channel A, B or C; - only RabbitMQ, + only {broker.name}\n")
    (work_dir / "differences.txt").write_text("\n".join(report))
    print(*report, f"the transcripts are in {work_dir}", sep="\n")
    return outcomes


def judge(expected: list[str], actual: list[str], intended: tuple[str, str] | None) -> tuple[str, str]:
    """Return the outcome of a probe, and the reason if it has failed."""
    if any(line.startswith((MISSING, STOPPED)) for line in expected):
        return FAILED, "the probe does not work on RabbitMQ"
    if intended is None:
        return (PASSED, "") if expected == actual else (FAILED, "the brokers differ")
    pattern, reason = intended
    added = [line[2:] for line in difflib.ndiff(expected, actual) if line.startswith("+ ")]
    if added and all(re.search(pattern, line) for line in added):
        return AS_INTENDED, ""
    return FAILED, f"expected only differences that match {pattern!r}, because: {reason}"


def _record_all(broker: Broker, names: list[str], file: Path) -> dict[str, list[str]]:
    with ThreadPoolExecutor(CONCURRENT_PROBES) as pool:
        transcripts = dict(zip(names, pool.map(lambda name: _record(broker, name), names), strict=True))
    file.write_text("".join("\n".join([f"=== {name}", *lines, "\n"]) for name, lines in transcripts.items()))
    return transcripts


def _record(broker: Broker, name: str) -> list[str]:
    probe = Probe(broker.urls[0])
    try:
        PROBES[name](probe)
        probe.finish()
    except (OSError, ValueError, LookupError) as error:  # a timeout, a broken frame, or a reply of another kind
        probe.note(f"{STOPPED}: {error!r}")
    finally:
        for connection in probe.connections:
            connection.drop()
    return probe.lines
