"""`kubectl sybline` against a stand-in for kubectl, whose `exec` runs the command on this machine."""

import json
import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest

from sybline.cli.main import build_parser
from sybline_operator.json_object import Json
from sybline_operator.plugin import kubectl
from sybline_operator.plugin.main import split_flags
from sybline_operator.resource.pod_rules import BROKER
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow

SECRET = "hunter2"
KUBECTL = """#!/bin/sh
here=$(dirname "$0"); echo "$*" >>"$here/calls"
while [ "${1#-}" != "$1" ]; do shift 2; done
[ ! -e "$here/forbidden-$1" ] || { echo 'Error from server (Forbidden): User "ann" cannot '"$1" >&2; exit 1; }
# As with kubectl 1.29, and a Deployment that appears only after the first poll.
case "$*" in
  *--for=create*) echo 'error: unrecognized condition: "create"' >&2; exit 1 ;;
  "get deployment "*--ignore-not-found*) [ -e "$here/polled" ] || exec touch "$here/polled"; touch "$here/deployed" ;;
  wait*deployment/*) [ -e "$here/deployed" ] || { echo 'Error from server (NotFound)' >&2; exit 1; } ;;
esac
case $1 in
  exec) while [ "$1" != -- ]; do shift; done; shift; [ "$1" = python3 ] && echo a_metric 1 || "$@" ;;
  get) case "$*" in *part-of*) false ;; *) cat "$here/${2%%.*}.json" 2>/dev/null ;; esac || echo '{"items": []}' ;;
  create) cat >"$here/created.json"; printf orders-store-x ;;
  logs) [ ! -e "$here/waiting-$2" ] && echo 'a line about "shop" with http://ann:hunter2@proxy/?key=hunter2' ;;
  config) printf shop ;;
  port-forward) echo "Forwarding from 127.0.0.1:4711 -> 8080"; echo "error: lost connection to pod" ;;
esac
"""
SYBLINE = """#!/bin/sh
case $1 in
  top) printf '%s\\n' "3 queues" "" "QUEUE  HELD BY  TROUBLE" "full   -        full" "held   paused   -" "fine   -  " ;;
  consume) exec "$PYTHON" -c 'import time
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


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    for name, text in (("kubectl", KUBECTL), ("sybline", SYBLINE)):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o700)
    pods = [pod("orders-0", is_ready=False), pod("orders-1", is_ready=True)]
    (tmp_path / "pods.json").write_text(json.dumps({"items": pods}))
    store_cluster(tmp_path, {})
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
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


def test_command_runs_in_a_ready_member_with_input_and_exit_status(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STATUS", "3")
    done = run("orders publish q -n shop --context c", "body")
    assert (done.returncode, done.stdout) == (3, "publish q\nbody")
    assert all(call.startswith("-n shop --context c ") for call in calls(tmp_path))
    assert "exec -i orders-1 " in calls(tmp_path)[-1]


@pytest.mark.skipif(sys.platform != "linux", reason="a pod has /proc")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_reaches_the_command_in_the_pod(run: Run, number: int) -> None:
    command = [*PLUGIN, "orders", "consume", "q"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "started\n"
        process.send_signal(number)
        assert (process.communicate(timeout=HANG_S)[0], process.returncode) == ("stopped\n", 7)


def test_missing_permission_cluster_or_kubectl_is_one_line(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def error() -> str:
        done = run("orders queues list")
        assert (done.returncode, done.stdout) == (1, "")
        return done.stderr.removeprefix("kubectl sybline: ")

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
    printed = run("orders status").stdout
    assert printed.count("the one cause") == 1
    for words in ("exited with status 1", "B-1", "\nfull ", "\nheld ", "no operator has refreshed"):
        assert words in printed
    assert "fine" not in printed
    (tmp_path / "forbidden-exec").touch()
    assert "the queues are not known: Error from server (Forbidden)" in run("orders status").stdout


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
    assert "the-name-stays" in texts["resources/syblinecluster.json"]
    assert [name for name, text in texts.items() if SECRET in text] == []
    assert [call for call in calls(tmp_path) if "get secret" in call or "peek" in call] == []
