"""`kubectl sybline` against a stand-in for kubectl, whose `exec` runs on this machine, beside a real member."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from sybline.cli.main import build_parser
from sybline_operator.json_object import Json
from sybline_operator.planning.reasons import Refusal
from sybline_operator.plugin import kubectl, members, placement
from sybline_operator.plugin.main import split_flags
from sybline_operator.resource.pod_rules import BROKER
from tests.support.certificates import Authority, write_material
from tests.support.channels import Trust
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow

SECRET = "hunter2"
KUBECTL = """#!/bin/sh
here=$(dirname "$0"); echo "$*" >>"$here/calls"
while [ "${1#-}" != "$1" ]; do shift 2; done
[ ! -e "$here/forbidden-$1" ] || { echo 'Error from server (Forbidden): User "ann" cannot '"$1" >&2; exit 1; }
if [ "$2" = secret ] && grep -q denied "$here/secret.json"; then exit 1; fi
# A Deployment appears only after the first poll.
case "$*" in "get deployment "*) [ -e "$here/polled" ] || exec touch "$here/polled"; exec printf 1 ;; esac
case $1 in
  exec)
    for pod in "$2" "$3"; do
      [ ! -e "$here/hanging-$pod" ] || exec sleep 600
      [ ! -e "$here/lost-$pod" ] || { echo 'error: Post "https://'$pod'/exec?command=%0Acd&input=1": EOF' >&2; exit 1; }
    done
    input=/dev/null; while [ "$1" != -- ]; do [ "$1" != -i ] || input=; shift; done; shift
    case "$*" in
      *python3*) echo a_metric 1 ;;
      bash*) echo $$ >"$here/relay"
        exec bash -c "$(printf %s "$3" | sed "s|/etc/sybline|$POD_FILES|; s|/2221|/$POD_PORT|; $POD_VIEW")" ;;
      *) if [ "$input" ]; then "$@" <"$input"; else cat | "$@"; fi ;;  # With -i, kubectl reads all of its input.
    esac ;;
  get) case "$*" in *part-of*) false ;; *) cat "$here/${2%%.*}.json" 2>/dev/null ;; esac || echo '{"items": []}' ;;
  create) cat >"$here/created.json"; printf orders-store-x ;;
  logs) [ ! -e "$here/waiting-$2" ] && echo 'a line about "shop" with http://ann:hunter2@proxy/?key=hunter2' ;;
  config) printf shop ;;
  port-forward) echo "Forwarding from 127.0.0.1:4711 -> 8080"; echo "error: lost connection to pod" ;;
esac
"""
# The program in the pod.
SYBLINE = """#!/bin/sh
case $1 in
  log) exec "$PYTHON" -c 'import time
try: print("started", flush=True); time.sleep(600)
except KeyboardInterrupt: print("stopped"); raise SystemExit(7)' ;;
  *) echo "$@"; cat; exit "${STATUS:-0}" ;;
esac
"""
Run = Callable[..., subprocess.CompletedProcess[str]]
PLUGIN = [sys.executable, "-c", "import sys; from sybline_operator.plugin.main import main; sys.exit(main())"]


def pod(name: str, *, is_ready: bool) -> Json:
    status = {
        "conditions": [{"type": "Ready", "status": str(is_ready)}],
        "containerStatuses": [{"name": BROKER, "state": {"running": {}}, "restartCount": 1}],
        "initContainerStatuses": [{"lastState": {"terminated": {"exitCode": 1, "message": SECRET}}}],
    }
    sidecar = {"env": [{"name": "KEY", "value": SECRET}], "args": [f"--key={SECRET}"]}
    about = {"name": name, "namespace": "shop", "labels": {"app.kubernetes.io/component": BROKER}}
    return {"metadata": about, "spec": {"containers": [sidecar]}, "status": status}


def store_cluster(directory: Path, spec: Json, **status: object) -> None:
    applied = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(spec)}
    about = {"name": "orders", "namespace": "shop", "uid": "1", "annotations": applied}
    status = {"phase": "2 of 3 members serve", "observedAt": "2020-01-01T00:00:00Z", "image": "i", **status}
    (directory / "syblineclusters.json").write_text(json.dumps({"metadata": about, "spec": spec, "status": status}))


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A member that requires client certificates. Its directory has the files of a pod's /etc/sybline."""
    files, authority = tmp_path_factory.mktemp("pod"), Authority()
    write_material(files / "tls", pair := authority.issue(), authority)
    for name, content in {
        "admin/username": ADMIN.encode(),
        "admin/password": f"{ADMIN_PASSWORD}\n".encode(),
        "config/sybline.yaml": b"tls:\n  client_auth: required\n",
        "tls/ca.crt": authority.pem,
        "tls/tls.crt": pair.certificate,
        "tls/tls.key": pair.key,
    }.items():
        (files / name).parent.mkdir(exist_ok=True)
        (files / name).write_bytes(content)
    settings = {"TLS_ENABLED": "true", "TLS_CLIENT_AUTH": "required", "TLS_CERT_DIR": str(files / "tls")}
    trust = Trust(authority.pem, pair.certificate, pair.key)
    with Cluster(files, members=1, settings=settings, trust=trust) as cluster:
        asyncio.run(cluster.start_and_wait())
        yield cluster


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, member: Cluster) -> Run:
    monkeypatch.setenv("POD_FILES", str(member.directory))
    monkeypatch.setenv("POD_PORT", str(member[1].grpc_port))
    for name, text in (("kubectl", KUBECTL), ("sybline", SYBLINE)):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o700)
    pods = [pod("orders-0", is_ready=False), pod("orders-1", is_ready=True)]
    (tmp_path / "pods.json").write_text(json.dumps({"items": pods}))
    store_cluster(tmp_path, {})
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("PYTHON", sys.executable)

    def run(line: str, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [*PLUGIN, *line.split()]
        return subprocess.run(
            command, input=text, capture_output=True, text=True, timeout=HANG_S, cwd=tmp_path, check=False
        )

    return run


def calls(directory: Path) -> list[str]:
    return (directory / "calls").read_text().splitlines()


def test_flags_of_kubectl_may_stand_anywhere_before_a_double_dash() -> None:
    words = ["-n", "a", "orders", "publish", "--context=b", "q", "--", "-n"]
    assert split_flags(words) == (["-n", "a", "--context", "b"], ["orders", "publish", "q", "--", "-n"])
    assert split_flags(["orders", "queues", "purge", "q", "-n", ""]) == ([], [])
    assert split_flags(["orders", "queues", "purge", "q", "-n="]) == ([], [])
    assert split_flags(["orders", "top", "-nshop", "--as", "bob"]) == (["-n", "shop", "--as", "bob"], ["orders", "top"])
    assert kubectl.BROKER == BROKER


def test_help_needs_no_member(run: Run, tmp_path: Path) -> None:
    assert run("orders --help").stdout.startswith("usage: kubectl sybline")
    assert not (tmp_path / "calls").exists()


def test_report_keeps_the_log_of_one_operator_when_another_has_none(run: Run, tmp_path: Path) -> None:
    (tmp_path / "configmap.json").write_text('{"data": {}}')
    (tmp_path / "waiting-orders-0").touch()  # The stand-in lists the same pods as operators.
    run("orders report --file r.tgz")
    with tarfile.open(tmp_path / "r.tgz") as archive:
        found = {Path(name).name for name in archive.getnames() if "/logs/operator/" in name}
    assert found == {"orders-1.log", "orders-1.previous.log"}


def test_command_runs_here_with_local_files_and_input_as_the_administrator(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("SYB_PASSWORD", "SYB_TOKEN", "SYB_VHOST", "SYB_PROFILE", "SYBLINE_URL"):
        monkeypatch.setenv(name, "of-another-cluster")
    (tmp_path / "local.yaml").write_text("queues: {local: {}}")
    done = run("orders definitions apply local.yaml -n shop --context c")
    assert (done.returncode, done.stderr) == (0, "")
    assert all(call.startswith("-n shop --context c ") for call in calls(tmp_path) if " -- " in call)
    body = "x" * 500_000  # more than the buffers on its way
    assert run("orders publish local", f"{body}\n").stdout == "published: 1\n"
    assert run("orders consume local --count 1").stdout == f"{body}\n"
    assert run("orders queues show").returncode == 2
    assert "needs no login" in run("orders logout").stderr


def test_definitions_run_in_the_pod_if_this_machine_lacks_their_packages(run: Run) -> None:
    *python, program = PLUGIN
    command = [
        *python,
        f"import sys; sys.modules['pysyncobj'] = None; {program}",
        "orders",
        "definitions",
        "apply",
        "-",
    ]
    done = subprocess.run(command, input="text", capture_output=True, text=True, timeout=HANG_S, check=True)
    assert (done.stdout, "sybline[broker]" in done.stderr) == ("definitions apply -\ntext", True)


@pytest.mark.parametrize(
    "line",
    [
        "queues list --password-file /etc/sybline/admin/password",
        "definitions import /etc/sybline/config/sybline.yaml",
        "backup --to /etc/sybline/new/backups",
        "queues list --server 127.0.0.1:{port}",
        "move http://a@127.0.0.1:{port} http://b@127.0.0.1:{port}",
    ],
)
def test_a_command_runs_in_the_pod_that_alone_has_its_file_or_server(
    run: Run, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    line = line.format(port=(port := free_port()))
    monkeypatch.setenv("POD_VIEW", f"s|/{port}|/{os.environ['POD_PORT']}|")
    done = run(f"orders {line}")
    assert (done.returncode, done.stdout, "runs in the pod" in done.stderr) == (0, f"{line}\n", True)


@pytest.mark.parametrize(("may_write", "needed"), [(True, "/data/backups"), (False, "/data")])
def test_a_new_backup_stays_off_the_members_volume_if_it_can(monkeypatch, may_write: bool, needed: str) -> None:
    monkeypatch.setattr(os.path, "lexists", lambda path: path == Path("/"))
    monkeypatch.setattr(os, "access", lambda *_: may_write)
    assert dict(placement._list_missing_files([Path("/data/backups")])) == {"/data/backups": f"test -e {needed}"}


def test_a_file_that_is_nowhere_is_reported_by_the_local_command(run: Run) -> None:
    done = run("orders definitions apply typo.yaml")
    assert (done.stdout, "typo.yaml" in done.stderr, "in the pod" in done.stderr) == ("", True, False)


@pytest.mark.parametrize(("fault", "line"), [("hanging", "members list"), ("lost", "version")])
def test_the_next_member_is_tried_if_one_does_not_respond(run: Run, tmp_path: Path, fault: str, line: str) -> None:
    (tmp_path / f"{fault}-orders-1").touch()
    done = run(f"orders {line}")
    assert (done.returncode, done.stderr) == (0, "")


def test_top_waits_for_a_tunnel_that_connects_slowly(run: Run, monkeypatch) -> None:
    monkeypatch.setenv("POD_VIEW", "s|^read -r|sleep 5; &|")
    done = run("orders top")
    assert (done.returncode, done.stderr) == (0, "")


def test_a_line_that_arrives_in_parts_starts_no_second_member(run: Run, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(members, "_NEXT_S", HANG_S)
    cluster = kubectl.Cluster.find(kubectl.Kubectl(), "orders")
    script = members.start_script(cluster, "printf a; sleep 0.5; echo b", ["orders-1", "orders-0"])
    script.close()
    assert (script.first_line, sum(line.startswith("exec") for line in calls(tmp_path))) == (b"ab\n", 1)


def test_the_errors_of_all_members_are_one_line_without_the_script(run: Run, tmp_path: Path) -> None:
    for name in ("orders-0", "orders-1"):
        (tmp_path / f"lost-{name}").touch()
    errors = (f'{name}: error: Post "https://{name}/exec": EOF' for name in ("orders-1", "orders-0"))
    assert run("orders queues list").stderr == f"kubectl sybline: {'; '.join(errors)}\n"


def test_a_command_that_fails_in_a_pod_is_not_repeated(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STATUS", "1")
    done = run("orders publish q --ca /etc/sybline/tls/ca.crt", "body")
    assert (done.returncode, done.stdout) == (1, "publish q --ca /etc/sybline/tls/ca.crt\nbody")


def test_commands_spare_the_leader_unless_no_other_member_is_ready(run: Run, tmp_path: Path) -> None:
    store_cluster(tmp_path, {}, leader="orders-1")
    for is_ready, chosen in ((False, "orders-1"), (True, "orders-2")):
        pods = [pod("orders-1", is_ready=True), pod("orders-2", is_ready=is_ready)]
        (tmp_path / "pods.json").write_text(json.dumps({"items": pods}))
        run("orders version")
        assert calls(tmp_path)[-1].startswith(f"exec {chosen} ")


def test_only_a_command_that_reads_standard_input_gets_it(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    loop = 'printf "a\\nb\\n" | while read q; do "$@" orders queues create $q; "$@" orders version; echo "did $q"; done'
    done = subprocess.run(
        ["sh", "-ec", loop, "sh", *PLUGIN], capture_output=True, text=True, timeout=HANG_S, check=True
    )
    assert [line for line in done.stdout.splitlines() if line.startswith("did")] == ["did a", "did b"]
    monkeypatch.setenv("STATUS", "3")
    done = run("orders reset-admin --new-password-file=/dev/stdin", "new")
    assert (done.returncode, done.stdout) == (3, "reset-admin --new-password-file=/dev/stdin\nnew")


def test_a_command_connects_again_when_its_relay_ends_and_stops_on_a_signal(run: Run, tmp_path: Path) -> None:
    (tmp_path / "lost-orders-0").touch()  # So the last relay is the one in use, even if it is slow to start.
    run("orders publish --create lasting one")
    command = [*PLUGIN, "orders", "consume", "lasting", "--count=9", f"--timeout={HANG_S}"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "one\n"
            os.killpg(int((tmp_path / "relay").read_text()), signal.SIGKILL)
            run("orders publish lasting two")
            assert "two\n" in process.stdout  # "one" comes again if its ack was lost.
        finally:
            process.terminate()
        assert process.wait(HANG_S) == 128 + signal.SIGTERM


@pytest.mark.skipif(sys.platform != "linux", reason="a pod has /proc")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_command_in_the_pod_has_it_alone_and_gets_signals(run: Run, tmp_path: Path, number: int) -> None:
    command = [*PLUGIN, "orders", "log", "verify"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "started\n"
        is_free = subprocess.call(["flock", "--nonblock", tmp_path, "true"]) == 0
        process.send_signal(number)
        assert (process.communicate(timeout=HANG_S)[0], process.returncode, is_free) == ("stopped\n", 7, False)


def test_missing_permission_cluster_or_kubectl_is_one_line(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def error() -> str:
        done = run("orders queues list")
        assert (done.returncode, done.stdout) == (1, "")
        return done.stderr.removeprefix("kubectl sybline: ")

    (tmp_path / "forbidden-exec").touch()
    assert error() == 'Error from server (Forbidden): User "ann" cannot exec\n'
    (tmp_path / "pods.json").write_text('{"items": []}')
    assert error() == "no member of orders runs: 2 of 3 members serve\n"
    (tmp_path / "syblineclusters.json").write_text("")
    assert error() == "there is no SyblineCluster orders in the namespace shop\n"
    assert run("orders status --namespace=other").stderr.endswith("in the namespace other\n")
    (tmp_path / "forbidden-get").touch()
    assert error() == 'Error from server (Forbidden): User "ann" cannot get\n'
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    assert error() == "kubectl is not in PATH\n"


def test_status_shows_members_and_only_troubled_queues(run: Run, tmp_path: Path) -> None:
    members = [{"name": "orders-0", "role": "voter", "trouble": "exited with status 1"}]
    conditions = [{"type": each, "status": "False", "reason": "R", "message": "the one cause"} for each in "AB"]
    store_cluster(
        tmp_path, {}, members=members, conditions=conditions, backup={"lastSuccess": {"id": "B-1", "time": "noon"}}
    )
    queues = {"fine": {}, "full": {"max_messages": 1}, "held": {}}
    run("orders definitions apply -", json.dumps({"queues": queues}))
    run("orders publish full one")
    run("orders queues pause held")
    printed = run("orders status").stdout
    assert printed.count("the one cause") == 1
    for words in ("exited with status 1", "B-1", "\nfull ", "\nheld ", "no operator has refreshed"):
        assert words in printed
    assert "fine" not in printed
    (tmp_path / "forbidden-exec").touch()
    assert "the queues are not known: Error from server (Forbidden)" in run("orders status").stdout
    document = json.loads(run("orders status -o json").stdout)
    assert (document["troubledQueues"], "Forbidden" in document["queuesError"]) == (None, True)
    (tmp_path / "forbidden-exec").unlink()
    document = json.loads(run("orders status --json").stdout)
    assert (document["name"], document["stale"], document["status"]["members"]) == ("orders", True, members)
    found = {each["name"]: each for each in document["troubledQueues"]}
    assert ("full" in found["full"]["trouble"], found["held"]["heldBy"], "fine" in found) == (True, "paused", False)


@pytest.mark.parametrize("line", ["list", "verify --backup all", "delete B-1"])
def test_backup_commands_get_a_pod_with_the_store_of_a_failed_restore(run: Run, tmp_path: Path, line: str) -> None:
    source = {"url": "s3://old/orders", "secretName": "old", "encryptionKeySecretRef": {"name": "key"}}
    store_cluster(tmp_path, {"backup": {"s3": {**source, "url": "s3://new/o"}}, "bootstrap": {"from": {"s3": source}}})
    (tmp_path / "pods.json").write_text('{"items": []}')
    (tmp_path / "pod.json").write_text('{"status": {"phase": "Running"}}')
    done = run(f"orders backup {line}")
    assert build_parser().parse_args(done.stdout.split()).location == "s3://old/orders", done.stderr
    created = (tmp_path / "created.json").read_text()
    assert ("AWS_SECRET_ACCESS_KEY" in created, "orders-admin" in created) == (True, False)
    assert calls(tmp_path)[-1].startswith("delete pod orders-store-x")


def test_console_prints_its_address_and_the_login(run: Run, tmp_path: Path) -> None:
    assert "set spec.console.enabled" in run("orders console").stderr
    store_cluster(tmp_path, {"console": {"enabled": True}})
    (tmp_path / "secret.json").write_text('{"data": {"username": "YQ==", "password": "Ygo="}}')
    done = run("orders console --port 0")
    assert done.stdout.split() == ["console:", "http://localhost:4711", "user:", "a", "password:", "b"]
    assert (done.returncode, done.stderr) == (1, "kubectl sybline: error: lost connection to pod\n")
    (tmp_path / "secret.json").write_text("denied")
    assert run("orders console").stdout.endswith(f"password: {ADMIN_PASSWORD}\n")


@pytest.mark.parametrize("reason", [Refusal.CONSOLE_REFUSED, Refusal.CONSOLE_UNAVAILABLE])
def test_console_says_why_it_waits(run: Run, tmp_path: Path, reason: str) -> None:
    condition = {"type": "Console", "status": "False", "reason": reason, "message": "must specify limits.cpu"}
    store_cluster(tmp_path, {"console": {"enabled": True}}, conditions=[condition])
    done = run("orders console")
    assert done.stderr.startswith("kubectl sybline: waiting for the console: must specify limits.cpu\n")
    assert "http://localhost:4711" in done.stdout


def test_report_has_no_secret_of_the_spec_and_reads_no_secret_or_message(run: Run, tmp_path: Path) -> None:
    spec = {
        "config": {"passwords": {"pepper": SECRET}, "admin.password": SECRET},  # rejected, but stored
        "jobTemplate": {"env": [{"name": "TOKEN", "value": SECRET}], "annotations": {"vault": SECRET}},
        "console": {"oidc": {"proxyUrl": f"http://ann:{SECRET}@proxy"}},
        "pepperSecretRef": {"name": "the-name-stays"},
    }
    store_cluster(tmp_path, spec)
    (tmp_path / "configmap.json").write_text('{"data": {"sybline.yaml": "log: {}"}}')
    (tmp_path / "forbidden-logs").touch()
    assert "errors.txt" in run("orders report --file partial.tgz").stdout
    assert "File exists" in run("orders report --file partial.tgz").stderr
    (tmp_path / "forbidden-logs").unlink()
    assert run("orders report --file r.tgz").stdout == "wrote r.tgz\n"
    with tarfile.open(tmp_path / "r.tgz") as archive:
        texts = {each.name.partition("/")[2]: archive.extractfile(each).read().decode() for each in archive}
    assert {"settings.yaml", "logs/orders-0.log", "metrics/orders-1.txt", "resources/pods.json"} <= texts.keys()
    assert "member-1" in texts["commands/members-list.txt"]
    assert "the-name-stays" in texts["resources/syblinecluster.json"]
    assert [name for name, text in texts.items() if SECRET in text or ADMIN_PASSWORD in text] == []
    assert [call for call in calls(tmp_path) if "get secret" in call or "peek" in call] == []
