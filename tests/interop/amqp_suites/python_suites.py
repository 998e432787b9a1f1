"""The test suites of py-amqp, kombu and aio-pika, from the source distributions of the installed versions."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from tests.interop.amqp_suites import outcomes
from tests.interop.amqp_suites.brokers import BIN, BUILD, Broker
from tests.interop.amqp_suites.outcomes import Outcomes, Selection
from tests.support import sdists

PLUGINS = Path(__file__).with_name("plugins")
TEST_S, RUN_S = 60, 3_600
AIO_PIKA_WORKERS = 6  # more than there are cores, because its tests mostly sleep
AIO_PIKA_LEFT_OUT = (
    "test_amqps.py",  # needs the certificates of a container
    "test_robust_recovery.py",  # restarts a container
    "test_amqp_robust_proxy.py",  # with a heartbeat of 1 s, it fails on a busy machine with RabbitMQ too
)


def run_py_amqp(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    tests = _copy_tests("amqp", work_dir, "t")
    # Its tests reuse the name of an exclusive queue right after a connection has failed, which races on RabbitMQ too.
    arguments = ["t/integration/test_rmq.py", "--force-reruns=1", "--reruns-delay=1", "--only-rerun=ResourceLocked"]
    # The TLS tests need the certificates of a container, and two of them connect to a host on the internet.
    return _pytest(broker, tests, selection, arguments, left_out="tls")


def run_kombu(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    tests, file = _copy_tests("kombu", work_dir, "t"), "t/integration/test_py_amqp.py"
    with _closed_address() as closed:
        _replace(tests / file, "localhost:12345", closed)
        return _pytest(broker, tests, selection, [file, "-p", "no:rerunfailures"])  # a retry could hide a fault


def run_aio_pika(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    tests = _copy_tests("aio-pika", work_dir, "tests")
    with (tests / "tests/conftest.py").open("a") as conftest:
        conftest.write("\nfrom aio_pika_fixtures import amqp_direct_url, memory_tracer, pytest_configure\n")
    # Many tests declare an auto-delete exchange named "direct", so each worker needs another name for it.
    _replace(tests / "tests/test_amqp.py", '"direct"', 'os.environ["PYTEST_XDIST_WORKER"]')
    _replace(tests / "tests/test_amqp.py", "import asyncio\n", "import asyncio, os\n")
    arguments = ["tests", *(f"--ignore=tests/{name}" for name in AIO_PIKA_LEFT_OUT)]
    arguments += ["-n", str(AIO_PIKA_WORKERS)]
    with _closed_address() as closed:
        _replace(tests / "tests/test_amqp.py", "localhost:9999", closed)
        return _pytest(broker, tests, selection, arguments)


def _copy_tests(package: str, work_dir: Path, tests: str) -> Path:
    """Return a directory with a copy of a package's tests, which a run may change."""
    ask = f"from importlib.metadata import version; print(version({package!r}))"
    version = subprocess.check_output([BIN / "python", "-c", ask], text=True, timeout=TEST_S).strip()
    sources = sdists.unpack(package, version, BUILD, own_build_tools=package == "aio-pika")
    copy = work_dir / package
    shutil.copytree(sources / tests, copy / tests)
    (copy / "pytest.ini").write_text("[pytest]\npython_classes = Test* test_*\nmarkers =\n  asyncio\n  env\n  flaky\n")
    return copy


def _replace(file: Path, old: str, new: str) -> None:
    text = file.read_text()
    assert old in text, f"{file} no longer has {old!r}; check which addresses this version connects to"
    file.write_text(text.replace(old, new))


@contextlib.contextmanager
def _closed_address() -> Iterator[str]:
    """Reserve an address that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def _pytest(
    broker: Broker, tests: Path, selection: Selection, arguments: Sequence[str], *, left_out: str = ""
) -> Outcomes:
    """Run pytest, without the tests that have `left_out` in their ids."""
    results, chosen = tests / "outcomes.tsv", tests / "selection.json"
    ids = None if selection.ids is None else sorted(selection.ids)
    chosen.write_text(json.dumps({"ids": ids, "left_out": left_out}))
    environment = {
        "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": str(PLUGINS),  # not the repository, whose package `tests` has the same name as aio-pika's
        "AMQP_URL": broker.urls[0],
        "RABBITMQ_HOST": "127.0.0.1",
        "RABBITMQ_5672_TCP": str(urlsplit(broker.urls[0]).port),
        "SUITE_SELECTION": str(chosen),
        "SUITE_OUTCOMES": str(results),
    }
    pytest = (BIN / "python", "-m", "pytest", "-p", "suite_plugin", "-q", "--tb=short", "--disable-warnings")
    pytest += ("-p", "no:pytest_nameko")  # It is installed for a program, and would load eventlet into every suite.
    options = ("--show-capture=no", f"--timeout={TEST_S}", "-k", selection.expression)
    code = subprocess.run([*pytest, *options, *arguments], cwd=tests, env=environment, timeout=RUN_S).returncode
    found = outcomes.read(results)
    if code not in (0, 5) and not (code == 1 and outcomes.failures(found)):  # 5: no test was selected
        raise RuntimeError(f"pytest ended with code {code} in {tests}")
    return found
