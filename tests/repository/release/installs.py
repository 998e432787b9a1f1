"""Installs the wheel bare and with each extra alone, outside the checkout, and does that install's main job.

`make test SUITE=installs` runs this module, which needs a package index. The installs for applications are tried with
the locked packages and with the lowest allowed ones. They all use one member, which runs from the install `broker`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT
from tests.support.ports import free_port
from tests.support.waiting import wait_for
from tests.unit.operator.api_stub import ApiStub

UV = ROOT / ".venv-tools/bin/uv"
LOCK = ROOT / "requirements/dev.txt"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
OLDEST_PYTHON = PROJECT["requires-python"].removeprefix(">=")  # The lowest packages have no wheels for a later one.
TIMEOUT_S = 400

with_both_versions = pytest.mark.parametrize("versions", ["locked", "lowest"])


def run(*command, status=0, **options):
    """Return the output of a command that ends with this status: stdout after a success, or else stderr."""
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, **options
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status else done.stdout


class Install:
    """A new virtual environment. Its commands see neither the checkout nor the variables of this process."""

    def __init__(self, directory, wheel, extra="", versions="locked", url="", *, is_oldest=False):
        self.directory = directory
        self.python = directory / "venv/bin/python"
        self.environment = {"PATH": str(self.python.parent), "HOME": str(directory)}
        if url:
            self.environment["SYBLINE_URL"] = url
        shutil.copytree(Path(__file__).with_name("programs"), directory, dirs_exist_ok=True)
        python = OLDEST_PYTHON if is_oldest or versions == "lowest" else sys.executable
        run(UV, "venv", "--python", python, directory / "venv")
        package = f"{wheel}[{extra}]" if extra else wheel
        if versions == "locked":
            self.add(package, "--constraint", LOCK)
        else:
            self.add_lowest(package, *PROJECT["dependencies"], *EXTRAS.get(extra, ()))

    def add(self, *arguments):
        run(UV, "pip", "install", "--python", self.python, *arguments, cwd=self.directory)

    def add_lowest(self, *arguments):
        self.add("--resolution=lowest-direct", "--upgrade", *arguments)
        shown = self.run("sybline", "version")
        assert re.search(r"grpcio 1\.75\.1.* protobuf 5\.29\.", shown), "these floors are promised in docs/clients.md"

    def run(self, *command, status=0):
        return run(*command, status=status, cwd=self.directory, env=self.environment)

    @contextmanager
    def running(self, *command, **options):
        with subprocess.Popen(command, cwd=self.directory, env=self.environment, **options) as process:
            try:
                yield process
            finally:
                process.kill()


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    directory = tmp_path_factory.mktemp("wheel")
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory, cwd=ROOT)
    return next(directory.glob("*.whl"))


@pytest.fixture(scope="module")
def broker_install(tmp_path_factory, wheel):
    return Install(tmp_path_factory.mktemp("broker"), wheel, "broker")


@pytest.fixture(scope="module")
def amqp_port():
    return free_port()


@pytest.fixture(scope="module")
def url(broker_install, amqp_port):
    (broker_install.directory / "password").write_text(ADMIN_PASSWORD)
    ports = [f"--{name}-port={free_port()}" for name in ("grpc", "http", "peer", "console", "management")]
    ports.append(f"--amqp-port={amqp_port}")
    command = ["sybline", "dev", "--members=1", "--output=json", "--password-file=password", *ports]
    with broker_install.running(*command, stdout=subprocess.PIPE) as process:
        line = process.stdout.readline()
        assert line, "sybline[broker] cannot run a member"
        yield f"sybline://{ADMIN}:{ADMIN_PASSWORD}@{json.loads(line)['members'][0]['grpc']}"
        process.terminate()
        process.wait(TIMEOUT_S)


def test_each_extra_is_tried():
    assert [extra for extra in EXTRAS if not any(name.startswith(f"test_{extra}_") for name in globals())] == []


def test_broker_has_all_its_commands_and_the_broker_for_tests(broker_install):
    with_pytest = (f"sybline.testing.{name}" for name in ("fixtures", "frameworks", "virtual_host"))
    left_out = (*(f"sybline.{name}" for name in ("celery", "django", "dramatiq", "taskiq", "tracing")), *with_pytest)
    broker_install.run("python", "import_all.py", "sybline", *left_out)
    assert broker_install.run("python", "use_testing.py") == "in memory\n"


@with_both_versions
def test_bare_install_has_the_client_and_its_commands(tmp_path, wheel, url, versions):
    install, queue = Install(tmp_path, wheel, "", versions, url), f"bare-{versions}"
    assert install.run("python", "use_client.py", queue).split() == ["asyncio", "blocking", "QUEUE_NOT_FOUND"]
    install.run("python", "-c", "from sybline.cli.main import build_parser; build_parser()")  # loads each command
    install.run("sybline", "publish", queue, "typed")
    assert "typed" in install.run("sybline", "queues", "peek", queue)
    assert install.run("sybline", "consume", queue) == "typed\n"
    assert queue in install.run("sybline", "queues", "show", queue, "--output=json")
    assert ": false" in install.run("sybline", "members", "list", "--output", "json"), "default values are printed too"


@with_both_versions
def test_celery_runs_a_task(tmp_path, wheel, url, amqp_port, versions):
    install = Install(tmp_path, wheel, "celery", versions, url)
    install.environment["BROKER"] = f"amqp://{ADMIN}:{ADMIN_PASSWORD}@127.0.0.1:{amqp_port}"
    with install.running("celery", "-A", "use_celery", "worker", "--concurrency=1", "--without-mingle") as worker:
        try:
            assert install.run("python", "use_celery.py") == "5\n"
        finally:
            worker.terminate()  # A kill would leave the pool's process behind.
            worker.wait(TIMEOUT_S)


@with_both_versions
def test_django_runs_a_task(tmp_path, wheel, url, amqp_port, versions):
    amqp_url = f"amqp://{ADMIN}:{ADMIN_PASSWORD}@127.0.0.1:{amqp_port}"
    assert Install(tmp_path, wheel, "django", versions).run("python", "use_django.py", amqp_url) == "5\n"


@with_both_versions
def test_dramatiq_runs_an_actor(tmp_path, wheel, url, amqp_port, versions):
    amqp_url = f"amqp://{ADMIN}:{ADMIN_PASSWORD}@127.0.0.1:{amqp_port}"
    assert Install(tmp_path, wheel, "dramatiq", versions).run("python", "use_dramatiq.py", amqp_url) == "acme\n"


@with_both_versions
def test_taskiq_runs_a_task(tmp_path, wheel, url, versions):
    assert Install(tmp_path, wheel, "taskiq", versions, url).run("python", "use_taskiq.py") == "5\n"


@with_both_versions
def test_opentelemetry_follows_a_message(tmp_path, wheel, url, versions):
    install = Install(tmp_path, wheel, "opentelemetry", versions, url)
    assert install.run("python", "use_tracing.py", f"traced-{versions}") == "7\n"


@with_both_versions
def test_terminal_completes_commands_and_draws_top(tmp_path, wheel, url, versions):
    install = Install(tmp_path, wheel, "terminal", versions, url)
    assert "--max-attempts" in install.run("sybline", "completion", "bash")
    install.environment |= {"TERM": "xterm", "COLUMNS": "160", "LINES": "40"}
    screen, terminal = os.openpty()
    with open(screen, "rb") as drawn, install.running("sybline", "top", stdin=terminal, stdout=terminal):
        os.close(terminal)
        assert any(b"leader" in line.lower() for line in drawn)


async def test_operator_reconciles_a_cluster(tmp_path, wheel):
    install = Install(tmp_path, wheel, "operator")
    install.run("python", "import_all.py", "sybline_operator")
    assert "usage: kubectl sybline" in install.run("kubectl-sybline", "--help")
    modules = ("commands.members", "commands.queues", "top.figures")  # The plugin runs commands itself.
    install.run("python", "-c", "import " + ", ".join(f"sybline.cli.{each}" for each in modules))
    assert "SyblineCluster" in install.run("sybline-operator", "crd")
    cluster = yaml.safe_load((ROOT / "examples/minimal.yaml").read_text())
    cluster["metadata"] = {"name": "orders", "namespace": "shop", "uid": "1", "generation": 1, "resourceVersion": "1"}
    with ApiStub().serving() as api:
        clusters = "/apis/sybline.io/v1alpha1/namespaces/shop/syblineclusters"
        api.objects |= {clusters: {"items": [cluster], "metadata": {}}, f"{clusters}/orders": cluster}
        api.objects |= {"/api": {"versions": []}, "/apis": {"groups": []}}

        def act_as_an_empty_cluster(method, path):
            if method == "PATCH":  # A server-side apply creates its object.
                api.objects.setdefault(path, {"metadata": {"uid": path, "generation": 1}})
            is_list = method == "GET" and re.search(r"/(namespaces/shop|v1)/\w+$", path)
            return (200, {"items": [], "metadata": {}}) if is_list and path != clusters else None

        api.instead = act_as_an_empty_cluster
        install.environment["KUBECONFIG"] = write_kubeconfig(tmp_path / "kubeconfig", api.url)
        with install.running("sybline-operator", "run", "--namespace=shop"):
            await wait_for(lambda: any("/statefulsets/" in each for each in list(api.objects)), what="a StatefulSet")


def write_kubeconfig(path, server):
    content = {
        "current-context": "stub",
        "contexts": [{"name": "stub", "context": {"cluster": "stub", "user": "stub"}}],
        "clusters": [{"name": "stub", "cluster": {"server": server}}],
        "users": [{"name": "stub", "user": {"token": "any"}}],
    }
    path.write_text(json.dumps(content))
    return str(path)


@pytest.fixture(scope="module")
def downgraded(tmp_path_factory, wheel):
    """All extras and the tools of the tests, after an application has downgraded the client's packages."""
    install = Install(tmp_path_factory.mktemp("downgraded"), wheel, ",".join(EXTRAS), is_oldest=True)
    tools = "pytest-asyncio", "pytest-timeout", "hypothesis", "opentelemetry-sdk", "pika", "pamqp", "cronsim"
    install.add("--override", LOCK, *tools, "gevent", "django-celery-beat")
    of_grpcio = (f"grpcio-{each}>=1.62" for each in ("health-checking", "reflection", "status"))
    install.add_lowest(*PROJECT["dependencies"], *of_grpcio)
    return install


@pytest.mark.parametrize(
    "command",
    [
        "sybline serve --set development=true --set listen.host=127.0.0.1 --set listen.grpc_port={}",
        "sybline dev --members=1 --grpc-port={} --http-port={} --peer-port={} --console-port=0",
        "sybline console --listen=127.0.0.1:{} --server=127.0.0.1:{}",
        "sybline-operator run",
    ],
)
def test_no_server_starts_on_the_floors_of_the_client(downgraded, command):
    [line] = downgraded.run(*command.format(free_port(), free_port(), free_port()).split(), status=1).splitlines()
    assert "a server needs grpcio>=" in line


def test_quick_tests_of_the_client_pass_on_its_floors(downgraded):
    tests = ["tests/unit/broker/client", "tests/unit/broker/celery"]
    print(run(downgraded.python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-m", "not slow", *tests, cwd=ROOT))
