"""Every way back to an older chart fails and changes nothing: `python -m tests.e2e.downgrade`, a part of `make e2e`.

It replaces the CRDs, so it cannot run beside other tests. No pod runs.
"""

import json
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from sybline_operator.resource.definitions import build_crds
from tests.e2e.chosen import use_or_exit
from tests.e2e.installation import CRD, OPERATOR_CHART, RELEASE
from tests.e2e.kube import COMMAND_S, Json, Kube, run, wait_for
from tests.e2e.readme import OPERATOR_NAMESPACE, POLICY, make_room, uninstall
from tests.support.repository import ROOT

OLDER_RELEASE: Final = "10476805"  # 0.4.0. Only its chart and its manifest are used.
NOWHERE: Final = "--set=nodeSelector.no-such-node=here"
KINDS: Final = "crd,deployment,service,serviceaccount,networkpolicy,pdb,role,rolebinding,clusterrole,clusterrolebinding"
NEW_FIELD: Final = {"type": "NodePort"}  # The older CRD has no `externalService`.
CLUSTER: Final = {
    "apiVersion": "sybline.io/v1alpha1",
    "kind": "SyblineCluster",
    "metadata": {"name": "orders"},
    "spec": {"externalService": NEW_FIELD},
}


def _helm(verb: str, *arguments: str) -> list[str]:
    return ["helm", verb, RELEASE, *arguments, "-n", OPERATOR_NAMESPACE]


def _is_denied(command: list[str]) -> bool:
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_S, check=False)
    return bool(done.returncode) and "Downgrading the operator" in done.stderr


def _read_objects(kube: Kube) -> Json:
    found = kube.list(KINDS, "app.kubernetes.io/name in (sybline-operator, sybline-crds)")
    return {
        each["metadata"]["uid"]: [each["metadata"]["labels"], each.get("spec"), each.get("rules")] for each in found
    }


def _expect_denied(kube: Kube, *commands: list[str]) -> None:
    before = _read_objects(kube)
    for command in commands:
        assert _is_denied(command), f"not denied: {command}"
        assert _read_objects(kube) == before, f"something was changed: {command}"
    assert kube.get("syb", "orders")["spec"].get("externalService") == NEW_FIELD


def try_downgrades(kube: Kube, source: Path) -> None:
    """Upgrade from the chart in `source`, try to go back in every way, and then go back as the manual says."""
    chart, manifest = str(source / "charts/sybline-operator"), str(source / "operator/install.yaml")
    untitled = json.dumps([{"op": "remove", "path": "/spec/versions/0/schema/openAPIV3Schema/title"}])
    probe = ["kubectl", "patch", "crd", CRD, "--type=json", "-p", untitled, "--dry-run=server"]
    run(_helm("install", chart, NOWHERE))
    run(_helm("upgrade", OPERATOR_CHART, "--reuse-values"))
    wait_for("the policy is enforced", lambda: _is_denied(probe), deadline_s=COMMAND_S)
    wait_for(
        "the new field is served",
        lambda: bool(kube.kubectl("create", "-f", "-", text=json.dumps(CLUSTER))),
        deadline_s=COMMAND_S,
    )
    apply = ["kubectl", "apply", "--server-side", "--force-conflicts", "-f", manifest]
    _expect_denied(
        kube, ["kubectl", "rollout", "undo", f"deployment/{RELEASE}", "--to-revision=1", "-n", OPERATOR_NAMESPACE]
    )
    # Helm's second attempt starts from the failed revision, and so sends other patches.
    _expect_denied(
        kube, _helm("rollback", "1"), _helm("rollback", "1"), _helm("upgrade", chart, "--reset-values", NOWHERE), apply
    )
    run(_helm("upgrade", OPERATOR_CHART, NOWHERE, "--set=logLevel=debug"))
    run(_helm("rollback", "2"))
    run(_helm("uninstall", "--wait"))
    _expect_denied(kube, _helm("install", chart, NOWHERE, "--set=crd.install=false"))
    run(["kubectl", "delete", "validatingadmissionpolicybinding", POLICY])
    wait_for("the policy is lifted", lambda: bool(run(probe)), deadline_s=COMMAND_S)
    run(_helm("upgrade", chart, NOWHERE))
    wait_for(
        "the field is pruned",
        lambda: kube.get("syb", "orders")["spec"].get("externalService") != NEW_FIELD,
        deadline_s=COMMAND_S,
    )


def main() -> None:
    """Run it, and leave no older CRD behind."""
    use_or_exit()
    kube = Kube(OPERATOR_NAMESPACE)
    make_room(kube)
    crds = [each["metadata"]["name"] for each in build_crds().values()]
    delete_crds = ["kubectl", "delete", "crd", *crds, "--ignore-not-found"]
    try:
        run(delete_crds)  # Those of earlier runs have other field managers.
        with tempfile.TemporaryDirectory() as source:
            run(["git", "-C", str(ROOT), "archive", f"--output={source}/tar", OLDER_RELEASE, "charts", "operator"])
            run(["tar", "-xf", f"{source}/tar", "-C", source])
            try_downgrades(kube, Path(source))
    finally:
        uninstall(kube)
        run(delete_crds)
    print("an older chart is rejected, and changes nothing", flush=True)


if __name__ == "__main__":
    main()
