"""The integration tests of amqp091-go, RabbitMQ's Go client."""

import re
import subprocess
from pathlib import Path

from tests.interop.amqp_suites.brokers import BUILD, Broker
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, SKIPPED, Outcomes, Selection

MODULE, VERSION = "github.com/rabbitmq/amqp091-go", "v1.17.0"
FILES = ("integration_test.go", "connection_test.go")  # recovery_test.go needs RabbitMQ's management API
LEFT_OUT = {
    "TestMain": "is not a test",
    "TestConnection_Close_WhenMemoryAlarmIsActive": "needs rabbitmqctl",
    "TestChannelCounterShouldNotPanicIssue136": "opens 80,000 channels, which takes minutes on RabbitMQ",
}
BUILD_S, TEST_S = 300, 60
SHOWN_LINES = 25


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Run each test in a process of its own, because a timeout or a panic in Go ends all tests of a process."""
    program, tests = _build()
    outcomes = {}
    for test in filter(selection.includes, tests):
        done = subprocess.run(
            [program, "-test.v", f"-test.timeout={TEST_S}s", f"-test.run=^{test}$"],
            cwd=work_dir,
            env={"AMQP_URL": broker.urls[0]},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=2 * TEST_S,
        )
        (work_dir / f"{test}.log").write_text(done.stdout)
        if done.returncode:
            outcomes[test] = FAILED
            print(*done.stdout.splitlines()[:SHOWN_LINES], f"(all of it: {work_dir}/{test}.log)", sep="\n", flush=True)
        else:
            outcomes[test] = PASSED if f"--- PASS: {test} " in done.stdout else SKIPPED
    return outcomes


def _build() -> tuple[Path, list[str]]:
    """Return the test program and the names of its tests, after building it if it is missing."""
    directory = BUILD / f"amqp091-go-{VERSION}"
    program = directory / "integration.test"

    def go(*arguments: str | Path) -> str:
        return subprocess.check_output(["go", *arguments], cwd=directory, text=True, timeout=BUILD_S)

    if not program.exists():
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "go.mod").write_text(f"module suite\n\ngo 1.20\n\nrequire {MODULE} {VERSION}\n")
        go("test", "-mod=mod", "-vet=off", "-tags", "integration", "-c", "-o", program, MODULE)
    sources = Path(go("list", "-m", "-f", "{{.Dir}}", MODULE).strip())
    tests = re.findall(r"^func (Test\w+)\(", "".join((sources / name).read_text() for name in FILES), re.MULTILINE)
    return program, [test for test in tests if test not in LEFT_OUT]
