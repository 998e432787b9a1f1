"""The README's five commands, run as they are written there: `python -m tests.e2e.readme`, as a part of `make e2e`.

With --long, the Kubernetes tutorial follows on the same cluster. It must print what it shows, and open the
console. Then operator/install.yaml installs the operator instead of Helm, and is
removed again, by the commands at its top.

Only the commands that install the plugin, build the images and load them are left out, because `make e2e` has done so
under the same names. The commands run in a separate namespace, which is the current one of the kubeconfig.
"""

import argparse
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

import yaml

from charts.generate import MANIFEST
from sybline_operator.resource.definitions import read_crds
from tests.e2e.api_server import define_clusters
from tests.e2e.audit import AuditTrail, account
from tests.e2e.chosen import use_or_exit
from tests.e2e.images import ROOT
from tests.e2e.installation import CRD, LABEL, RELEASE, create_namespace, delete_namespace, exists, tell_state
from tests.e2e.kube import Failed, Json, Kube, run, wait_for
from tests.e2e.life import CLUSTER, SETTLED_S, is_at_rest
from tests.e2e.rights import TOO_MUCH, problems
from tests.support.console_login import log_in_to_console
from tests.support.ports import free_port
from tests.support.transcripts import is_as_shown, read_blocks

HEADING: Final = "five commands"
DONE_HERE: Final = re.compile(r"^(make (image|operator-image|sync)\b|docker build|kind (create|load) )")
OPERATOR_NAMESPACE: Final = "sybline-system"  # as the README has it
POLICY: Final = "sybline-no-downgrade"
COMMAND_S: Final = 420.0
MESSAGES: Final = ["one", "two", "three"]  # what examples/client.yaml publishes
Step = tuple[str, str]  # A command, and the output that its page shows.


def commands(readme: str) -> list[str]:
    """Return the commands of the block below the heading."""
    section = readme.partition(HEADING)[2].partition("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    assert blocks, "the README lacks a block of commands where it promises five"
    lines = blocks[0].replace("\\\n", " ").splitlines()
    return [line for line in lines if line.strip() and not line.startswith("#")]


def play(kubeconfig: str) -> str:
    """Run the commands and return the output of the last one."""
    found = commands((ROOT / "README.md").read_text())
    assert len(found) == 5, found
    return _type_in(found, kubeconfig)


def read_tutorial() -> tuple[list[Step], list[Step], list[Step]]:
    """Return the Kubernetes tutorial's steps before the console, for the console, and for the shop."""
    blocks = read_blocks(ROOT / "docs/tutorials/kubernetes.md")
    *first, console, shop = [each.commands() for each in blocks if each.language in ("sh", "console")]
    return list(chain.from_iterable(first)), console, shop


def follow_tutorial(kubeconfig: str) -> None:
    """Run the Kubernetes tutorial, except the shop, which `make test SUITE=e2e-shop` runs."""
    first, console, _ = read_tutorial()
    follow_steps(first, kubeconfig)
    open_console([command for command, _ in console], kubeconfig)


def follow_steps(steps: Iterable[Step], kubeconfig: str) -> None:
    """Run commands, and compare their output."""
    for command, shown in steps:
        if command.startswith("kubectl get"):  # A status follows a moment later.
            wait_for(f"{command} prints\n{shown}", partial(_prints, command, shown, kubeconfig), deadline_s=SETTLED_S)
        else:
            assert _prints(command, shown, kubeconfig), f"{command} should print\n{shown}"


def _prints(command: str, shown: str, kubeconfig: str) -> bool:
    return is_as_shown(_type_in([command], kubeconfig), shown)


def open_console(found: list[str], kubeconfig: str) -> None:
    """Run the commands for the console, on a free port, and log in with the password that they print."""
    *setup, forward = found
    _type_in(setup, kubeconfig)
    port = free_port()
    command = ["env", f"KUBECONFIG={kubeconfig}", *forward.split(), f"--port={port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forwarding:
        try:
            printed = dict(forwarding.stdout.readline().split() for _ in range(3))  # The plugin's waits have deadlines.
            assert printed["console:"] == f"http://localhost:{port}", printed
            log_in_to_console(port, printed["password:"])
        finally:
            forwarding.terminate()


def _type_in(found: Iterable[str], kubeconfig: str) -> str:
    printed = ""
    for command in found:
        if DONE_HERE.match(command):
            print(f"(done already) {command}", flush=True)
            continue
        print(f"$ {command}", flush=True)
        shell = ["bash", "-euo", "pipefail", "-c", f"cd {ROOT} && {command}"]
        printed = run(["env", f"KUBECONFIG={kubeconfig}", *shell], deadline_s=COMMAND_S)
        print(printed, flush=True)
    return printed


def manifest_commands() -> tuple[str, str]:
    """Return the commands in the manifest that apply it and remove it."""
    apply, delete = re.findall(r"kubectl .*", MANIFEST.read_text().partition("\napiVersion:")[0])
    return apply, delete


def replace_helm(operator: Kube, here: Kube) -> None:
    """Install the operator by the manifest instead. It goes on with the cluster, which stays when the operator goes.

    Raises:
        Failed, AssertionError: it does not.
    """
    apply, delete = manifest_commands()
    run(["helm", "uninstall", RELEASE, "-n", operator.namespace, "--wait"])
    define_clusters()  # the resource definition stayed, with fields that still belong to Helm
    run(apply.split())
    operator.kubectl("rollout", "status", f"deployment/{RELEASE}")
    here.patch("syb", CLUSTER, {"spec": {"service": {"annotations": {"e2e": "manifest"}}}})
    wait_for(
        "the manifest's operator has seen a change",
        lambda: is_at_rest(here.get("syb", CLUSTER), 3),
        deadline_s=SETTLED_S,
    )
    run(delete.split())
    assert exists("crd", CRD), "the resource definition went with the operator"


def main() -> int:
    """Run the commands, check the client's output, and clean up."""
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.readme", allow_abbrev=False)
    parser.add_argument("--long", action="store_true", help="also the tutorial and install.yaml")
    is_long = parser.parse_args().long
    use_or_exit()
    here, operator = Kube(f"sybline-e2e-{secrets.token_hex(3)}"), Kube(OPERATOR_NAMESPACE)
    make_room(operator)
    create_namespace(here)
    try:
        with tempfile.TemporaryDirectory(prefix="sybline-readme-") as directory, nothing_forbidden(operator.namespace):
            kubeconfig = write_kubeconfig(Path(directory), here.namespace)
            printed = play(kubeconfig)
            if is_long:
                follow_tutorial(kubeconfig)
        assert printed.splitlines()[-3:] == MESSAGES, printed
        if is_long:
            replace_helm(operator, here)
            print(f"{MANIFEST.name} brings the operator as well, and takes only that away", flush=True)
    except Failed, AssertionError:
        traceback.print_exc()
        for kube in (here, operator):
            tell_state(kube)
        return 1
    finally:
        delete_namespace(here)
        uninstall(operator)
    print("the README's five commands lead to a client that publishes and consumes", flush=True)
    return 0


@contextmanager
def nothing_forbidden(namespace: str) -> Iterator[None]:
    """Let the chart's operator act on all namespaces, its default, and check the audit log for refused requests.

    Raises:
        AssertionError: it lacked a right.
    """
    log = os.environ.get("SYBLINE_E2E_AUDIT_LOG")
    if not log:
        yield
        return
    with closing(AuditTrail(Path(log), account(namespace, RELEASE))) as trail:
        yield
        found = problems(namespace, RELEASE, trail.read())
    missing = [problem for problem in found if not problem.startswith(TOO_MUCH)]  # it did little
    assert not missing, missing


def write_kubeconfig(directory: Path, namespace: str) -> str:
    """Return a copy of the kubeconfig whose current namespace is another one."""
    copy = directory / "kubeconfig"
    copy.write_text(Path(os.environ["KUBECONFIG"]).read_text())
    copy.chmod(0o600)
    current = ["config", "set-context", "--current", f"--namespace={namespace}"]
    run(["kubectl", "--kubeconfig", str(copy), *current])
    return str(copy)


def make_room(operator: Kube) -> None:
    """Delete what an earlier run left. If other users have objects here, they stay, and this run ends.

    Raises:
        SystemExit: another user has an operator or clusters here.
    """
    _refuse_cluster_in_use()
    if exists("namespace", operator.namespace):
        labels = operator.get("namespace", operator.namespace)["metadata"]["labels"]
        if LABEL not in labels:
            raise SystemExit(f"e2e: namespace {operator.namespace} belongs to another user")
        uninstall(operator)
    for crd in read_crds():
        crd_name = yaml.safe_load(crd)["metadata"]["name"]
        if not exists("crd", crd_name):
            continue
        # Other tests have left it. Helm must own it, in the version of this tree.
        run(["kubectl", "apply", "--server-side", "--field-manager=helm", "--force-conflicts", "-f", "-"], text=crd)
        run(["kubectl", "label", "crd", crd_name, "app.kubernetes.io/managed-by=Helm", "--overwrite"])
        for key, value in (("name", RELEASE), ("namespace", operator.namespace)):
            owner = f"meta.helm.sh/release-{key}={value}"
            run(["kubectl", "annotate", "crd", crd_name, owner, "--overwrite"])
    # Helm would create it, but without the label that marks namespaces of tests.
    create_namespace(operator)


def _refuse_cluster_in_use() -> None:
    """Check that this cluster is only for tests, because the README's operator acts on every namespace.

    Raises:
        SystemExit: another user has an operator or clusters here, too.
    """
    found = _everywhere("deployment,pod", f"app.kubernetes.io/name={RELEASE}")
    if exists("crd", CRD):
        found += _everywhere(CRD)
    theirs = objects_in(_everywhere("namespace", f"!{LABEL}"), found)
    if theirs:
        raise SystemExit(
            "e2e: this Kubernetes cluster is in use, and the tests install an operator that acts on all of it: "
            + ", ".join(theirs)
            + "; unset SYBLINE_E2E_KUBECONFIG to let them create a cluster of their own"
        )


def objects_in(namespaces: Iterable[Json], objects: Iterable[Json]) -> list[str]:
    """Return the names of those objects that are in one of the namespaces."""
    names = {namespace["metadata"]["name"] for namespace in namespaces}
    return [
        f"{body['kind']} {body['metadata']['namespace']}/{body['metadata']['name']}"
        for body in objects
        if body["metadata"]["namespace"] in names
    ]


def _everywhere(kind: str, selector: str = "") -> list[Json]:
    command = ["kubectl", "get", kind, "--all-namespaces", "-l", selector, "-o", "json"]
    return list(json.loads(run(command))["items"])


def uninstall(operator: Kube) -> None:
    run(["helm", "uninstall", RELEASE, "-n", operator.namespace, "--ignore-not-found", "--wait"])
    run(manifest_commands()[1].split())
    run(
        [
            "kubectl",
            "delete",
            "validatingadmissionpolicy,validatingadmissionpolicybinding",
            POLICY,
            "--ignore-not-found",
        ]
    )
    delete_namespace(operator)


if __name__ == "__main__":
    sys.exit(main())
