"""The parts of the end-to-end harness that need no cluster: the choice of a cluster, commands, figures."""

import json
import shutil
from pathlib import Path

import pytest

from sybline_operator.metrics import Metrics
from tests.e2e import chosen, cluster, kind
from tests.e2e.__main__ import all_scenarios, check_rest, choose, count_writes, forbidden
from tests.e2e.audit import AuditTrail, account
from tests.e2e.crash_matrix import left_out
from tests.e2e.images import ROOT, Images, content_tag
from tests.e2e.kube import Failed, Json
from tests.e2e.life import Life, Scenario, is_at_rest
from tests.e2e.measure import Row, metric
from tests.e2e.processes import follow, stream
from tests.e2e.readme import manifest_commands, objects_in
from tests.e2e.report import Table
from tests.support.checker import Finding, Report

KIND_NEEDS = ("docker", "kind", "kubectl", "helm")


# --- the choice of a cluster ---
@pytest.fixture
def bare(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> pytest.MonkeyPatch:
    """Remove every cluster provider from the environment."""
    monkeypatch.delenv(chosen.VARIABLE, raising=False)
    chosen.use_chosen_cluster.cache_clear()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv(cluster.SCRIPTS, "")
    return monkeypatch


def program(directory: Path, name: str, status: int) -> None:
    file = directory / name
    file.write_text(f"#!{shutil.which('sh', path='/bin:/usr/bin')}\nexit {status}\n")
    file.chmod(0o755)


def test_explicit_kubeconfig_has_the_highest_precedence(bare: pytest.MonkeyPatch) -> None:
    bare.setenv(chosen.VARIABLE, "/some/where")
    assert isinstance(cluster.find(), cluster.Given)


def test_the_users_current_cluster_is_never_used(bare: pytest.MonkeyPatch) -> None:
    bare.setenv("KUBECONFIG", "/production")
    assert cluster.find() is None
    with pytest.raises(SystemExit, match="KUBECONFIG alone is not used"):
        chosen.use_or_exit()


@pytest.fixture
def kind_calls(bare: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Install programs that record their calls. kind lists the clusters that $CLUSTERS has."""
    calls = tmp_path / "calls"
    for name in KIND_NEEDS:
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@" >>{calls}\necho "$CLUSTERS"\n')
        (tmp_path / name).chmod(0o755)
    bare.setenv("CLUSTERS", "sybline")  # the README's
    bare.setattr(cluster, "STATE", tmp_path / "state")
    bare.setattr(cluster, "wanted_images", lambda: Images("a:1", "b:1"))
    bare.setattr(kind, "busy_ports", list)
    bare.setattr("sys.argv", ["cluster", "run", "--", "/bin/sh", "-c", "exit 7"])
    return calls


def test_kind_run_uses_a_dedicated_cluster_and_keeps_logs_on_failure(kind_calls: Path) -> None:
    assert cluster.main() == 7
    calls = [line.split() for line in kind_calls.read_text().splitlines() if line.startswith("kind")][1:]
    assert [call[1] for call in calls] == ["create", "load", "export", "delete"]
    assert {call[call.index("--name") + 1] for call in calls} == {"sybline-e2e"}
    assert all("--kubeconfig" in call for call in (calls[0], calls[-1]))


def test_existing_kind_cluster_from_another_run_is_not_modified(
    bare: pytest.MonkeyPatch, kind_calls: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    bare.setenv("CLUSTERS", kind.NAME)
    assert cluster.main() == 1
    assert "kind delete cluster --name sybline-e2e" in capsys.readouterr().err
    assert kind_calls.read_text().splitlines() == ["docker info", "kind get clusters"]


def test_a_missing_program_is_reported_before_anything_is_created(
    kind_calls: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "helm").unlink()
    assert cluster.main() == 2
    assert "this machine lacks: helm\n" in capsys.readouterr().err
    assert "kind" not in kind_calls.read_text()


def test_every_kind_node_port_is_mapped_to_a_unique_loopback_port(tmp_path: Path) -> None:
    nodes = json.loads(kind.write_config(tmp_path).read_text())["nodes"]
    seen = [{"metadata": {"labels": node.get("labels", {})}} for node in nodes]
    mappings = [mapping for node in nodes for mapping in node.get("extraPortMappings", ())]
    for port in kind.NODE_PORTS:
        mapped = [f"{each['listenAddress']}:{each['hostPort']}" for each in mappings if each["containerPort"] == port]
        assert kind.mapped_addresses(seen, port) == mapped
    assert len({each["hostPort"] for each in mappings}) == kind.WORKERS * len(kind.NODE_PORTS)


def test_a_cluster_that_was_running_before_is_not_stopped(bare: pytest.MonkeyPatch, tmp_path: Path) -> None:
    program(tmp_path, "up", 0)
    program(tmp_path, "down", 1)
    (tmp_path / "kubeconfig").touch()
    bare.setenv(cluster.SCRIPTS, str(tmp_path))
    bare.setattr(cluster, "STATE", tmp_path / "state")
    bare.setenv("SYBLINE_CLUSTER_STATE", str(tmp_path))
    cluster.Local().start()
    cluster.end_all()


def test_local_cluster_is_used_if_docker_is_unavailable(bare: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in KIND_NEEDS:
        program(tmp_path, name, int(name == "docker"))
    program(tmp_path, "up", 0)
    bare.setenv(cluster.SCRIPTS, str(tmp_path))
    assert isinstance(cluster.find(), cluster.Local)


def test_failed_cluster_start_is_retried_once_from_scratch(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    calls = tmp_path / "calls"
    for name, status in (("up", "$(grep -c up {}) = 2"), ("down", "1 = 1")):
        script = f"#!/bin/sh\necho {name} >>{calls}\necho kubeconfig\n[ {status.format(calls)} ]\n"
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv(cluster.SCRIPTS, str(tmp_path))
    monkeypatch.setattr(cluster, "STATE", tmp_path / "state")
    monkeypatch.setenv("SYBLINE_CLUSTER_STATE", str(tmp_path / "nothing"))
    assert cluster.Local().start() == "kubeconfig\n"
    assert calls.read_text().split() == ["up", "down", "up"]
    assert "exit status 1; once more" in capfd.readouterr().err


def test_leftover_cluster_is_stopped_even_if_another_provider_is_selected(
    bare: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name in (*KIND_NEEDS, "down"):
        program(tmp_path, name, 0)
    bare.setenv(cluster.SCRIPTS, str(tmp_path))
    bare.setattr(cluster, "STATE", tmp_path)
    (tmp_path / "started").write_text("cluster")
    assert isinstance(cluster.find(), cluster.Kind)
    cluster.end_all()
    assert (tmp_path / "started").read_text() == ""


def test_kind_is_not_selected_if_the_container_engine_only_builds_images(
    bare: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name in KIND_NEEDS:
        program(tmp_path, name, 0)
    bare.setenv("SYBLINE_ENGINE_STATE", str(tmp_path))
    bare.setenv("DOCKER_HOST", f"unix://{tmp_path}/engine/docker.sock")
    assert cluster.find() is None


def test_missing_cluster_provider_exits_with_status_2_and_advice(
    bare: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    bare.setattr("sys.argv", ["cluster", "run", "true"])
    assert cluster.main() == 2
    assert "set SYBLINE_E2E_KUBECONFIG" in capsys.readouterr().err


# --- commands with a deadline ---
def test_timed_out_command_is_killed_with_its_children() -> None:
    with pytest.raises(Failed, match=r"no end within 0\.2 s"):
        stream(["sh", "-c", "sleep 60 & wait"], deadline_s=0.2)
    assert follow(["sleep", "60"], deadline_s=0.2, environment={}) == 1


def test_command_helpers_return_exit_status_and_output() -> None:
    assert stream(["echo", "words"], deadline_s=60) == "words\n"
    assert follow(["sh", "-c", "exit $WANTED"], deadline_s=60, environment={"WANTED": "7"}) == 7
    with pytest.raises(Failed, match="exit status 3"):
        stream(["sh", "-c", "exit 3"], deadline_s=60)


# --- images ---
def test_image_tag_depends_only_on_the_image_inputs(tmp_path: Path) -> None:
    source = tmp_path / "broker" / "src" / "sybline"
    source.mkdir(parents=True)
    (source / "app.py").write_text("one")
    first = content_tag(tmp_path)
    (tmp_path / "Makefile").write_text("not in an image")
    (source / "__pycache__").mkdir()
    (source / "__pycache__" / "app.pyc").write_text("nor this")
    assert content_tag(tmp_path) == first
    (source / "app.py").write_text("two")
    assert content_tag(tmp_path) != first


# --- the README ---


def test_manifest_is_installed_and_removed_by_the_documented_commands() -> None:
    apply, delete = manifest_commands()
    assert apply.replace("operator/", "dist/") in (ROOT / "docs/kubernetes.md").read_text()
    assert f"`{delete}`" in (ROOT / "docs/operations/uninstall.md").read_text()
    assert " -l " in delete, "without a selector every cluster would go"


def test_check_for_preexisting_objects_ignores_e2e_test_namespaces() -> None:
    def body(kind: str, name: str, namespace: str = "") -> Json:
        return {"kind": kind, "metadata": {"name": name, "namespace": namespace}}

    found = [body("Pod", "operator-1", "sybline-e2e-1"), body("SyblineCluster", "orders", "shop")]
    assert objects_in([body("Namespace", "shop")], found) == ["SyblineCluster shop/orders"]
    assert objects_in([body("Namespace", "default")], found) == []


# --- scenarios ---
def test_scenario_names_are_unique_and_core_scenarios_run_first() -> None:
    scenarios = all_scenarios()
    names = [scenario.name for scenario in scenarios]
    assert len(names) == len(set(names))
    assert names[0] == "kill the leader's pod"


def test_unknown_scenario_name_is_rejected() -> None:
    def nothing(_: Life) -> None: ...

    scenarios = [Scenario("one", nothing, core=True), Scenario("two", nothing)]
    assert choose(scenarios, [], long=False) == scenarios[:1]
    assert choose(scenarios, ["two"], long=False) == scenarios[1:]
    with pytest.raises(SystemExit, match="three"):
        choose(scenarios, ["three"], long=True)


def test_cluster_is_stable_only_after_the_latest_spec_generation_is_observed() -> None:
    conditions = [{"type": kind, "status": "False"} for kind in ("Progressing", "Degraded")]
    status = {
        "observedGeneration": 3,
        "conditions": conditions,
        "readyReplicas": 1,
        "members": [{"name": "orders-0", "role": "leader"}],
    }
    assert is_at_rest({"metadata": {"generation": 3}, "status": status}, 1)
    assert not is_at_rest({"metadata": {"generation": 4}, "status": status}, 1)
    assert not is_at_rest({"metadata": {"generation": 3}, "status": status}, 3)
    assert not is_at_rest({"metadata": {"generation": 3}}, 1)


# --- crash matrix ---
def test_crash_test_workflows_cover_every_operator_crash_point() -> None:
    assert left_out() == []


# --- figures ---
def test_audit_log_count_of_operator_writes_ignores_reads_and_other_users_and_lease_renewals(tmp_path: Path) -> None:
    log, operator = tmp_path / "audit.log", account("here", "sybline-operator")

    def add(verb: str, resource: str, *, user: str = operator, stage: str = "ResponseComplete") -> None:
        event = {"verb": verb, "user": {"username": user}, "stage": stage, "objectRef": {"resource": resource}}
        with log.open("a") as lines:
            lines.write(json.dumps(event) + "\n")

    add("patch", "services")
    trail = AuditTrail(log, operator)
    add("patch", "pods")
    add("create", "events")
    add("get", "pods")
    add("update", "leases")
    add("patch", "pods", user=account("there", "sybline-operator"))
    add("patch", "pods", stage="ResponseStarted")
    assert trail.take_writes() == 2
    assert trail.take_writes() == 0

    add("patch", "pods")
    log.rename(tmp_path / "audit-1.log")
    add("delete", "pods")
    assert trail.take_writes() == 2, "the log was turned over between"
    with log.open("a") as lines:
        lines.write('{"verb": "pat')
    assert trail.take_writes() == 0, "a line that is not whole yet"
    assert [request.verb for request in trail.requests][-2:] == ["patch", "delete"]
    trail.close()


def test_forbidden_requests_in_a_terminating_namespace_are_ignored(tmp_path: Path) -> None:
    log, operator = tmp_path / "audit.log", account("here", "sybline-operator")
    log.touch()
    trail = AuditTrail(log, operator)

    def ask(verb: str, resource: str, where: str, status: int, user: str = operator) -> str:
        target = {"resource": resource, "namespace": where, "name": where}
        event = {
            "verb": verb,
            "user": {"username": user},
            "stage": "ResponseComplete",
            "objectRef": target,
            "responseStatus": {"code": status},
        }
        return json.dumps(event, separators=(",", ":")) + "\n"

    log.write_text(
        ask("get", "secrets", "there", 403)
        + ask("delete", "namespaces", "there", 200, user="admin")
        + ask("get", "pods", "there", 403)
        + ask("get", "pods", "here", 403)
    )
    found = [(request.resource, request.namespace) for request in trail.read()]
    assert found == [("secrets", "there"), ("pods", "here")]
    trail.close()


def test_api_writes_by_an_idle_operator_are_detected_from_its_metrics_without_an_audit_log() -> None:
    metrics = Metrics()
    metrics.count_request("list", 200)
    before = count_writes(metrics.render().decode())
    metrics.count_request("get", 404)
    metrics.count_request("dry-run", 200)
    check_rest(None, before, count_writes(metrics.render().decode()))
    metrics.count_request("apply", 200)
    metrics.count_request("patch", 409)
    metrics.count_request("patch", 200)
    with pytest.raises(AssertionError, match="wrote 3 times"):
        check_rest(None, before, count_writes(metrics.render().decode()))


def test_rbac_denials_are_detected_from_operator_metrics_without_an_audit_log() -> None:
    metrics = Metrics()
    metrics.count_request("get", 404)
    metrics.count_request("create", 409)
    assert forbidden(metrics.render().decode()) == []
    metrics.count_request("create", 403)
    [line] = forbidden(metrics.render().decode())
    assert 'verb="create"' in line


def test_check_that_an_idle_operator_makes_no_api_writes_fails_without_audit_log_and_metrics() -> None:
    assert count_writes("") is None
    with pytest.raises(AssertionError, match="neither an audit log nor the operator"):
        check_rest(None, None, None)
    check_rest(0, None, None)


def test_a_metric_is_read_with_and_without_labels() -> None:
    page = 'other 1\nsybline_raft_term{member="1"} 7\nprocess_cpu_seconds_total 1.5e+02\n'
    assert metric(page, "sybline_raft_term") == 7
    assert metric(page, "process_cpu_seconds_total") == 150
    assert metric(page, "nothing") is None


def test_result_table_shows_violation_counts_and_a_dash_for_an_unmeasured_value() -> None:
    table = Table("title")
    assert "ended before" in table.markdown()
    table.rows.append(Row("scale", 1.24, 0.345, 100, 2, elections=1, writes=None))
    table.verdict = Report([Finding("lost", "q", "tag", "gone")], {"confirmed": 100})
    text = table.markdown()
    assert "| scale | 1.2 | 0.34 | 1 | 2 | 100 | — |" in text
    assert "| lost | 1 |" in text
