"""What `tenants.py` and `operations.py` share: two namespaces, an operator on this machine, and named steps."""

import argparse
import json
import os
import re
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from charts.generate import HELM_TEMPLATE
from tests.e2e.api_server import define_clusters, own_namespace
from tests.e2e.chosen import use_or_exit
from tests.e2e.crash_matrix import check_routes
from tests.e2e.host_operator import HostOperator
from tests.e2e.installation import OPERATOR_CHART, RELEASE, grant_crd_reads, tell_state
from tests.e2e.kube import Failed, Kube, Unsupported, run
from tests.e2e.life import Life
from tests.support.needs import MUST_RUN


def build_parser(description: str) -> argparse.ArgumentParser:
    """Return a parser with the common options."""
    parser = argparse.ArgumentParser(description=description.splitlines()[0], allow_abbrev=False)
    parser.add_argument("--image", required=True, help="the broker's image, loaded into the nodes")
    parser.add_argument("--only", default="", help="a regular expression for the names of steps")
    return parser


@contextmanager
def operated_namespaces(image: str, *arguments: str) -> Iterator[tuple[Life, Kube, HostOperator]]:
    """Yield a cluster that is not installed yet, a tenant's namespace, and an operator with the chart's permissions."""
    use_or_exit()
    check_routes()
    define_clusters()
    with ExitStack() as stack:
        own, tenant = (Kube(stack.enter_context(own_namespace())) for _ in range(2))
        kubeconfig = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "kubeconfig"
        kubeconfig.write_text(grant_operator(own, tenant))
        operator = HostOperator(
            own.namespace,
            image=image,
            environment={"KUBECONFIG": str(kubeconfig)},
            arguments=("--namespace", tenant.namespace, *arguments),
        )
        with operator:
            print(f"namespace {own.namespace}; the operator logs to {operator.log_file}", flush=True)
            yield Life(own, image), tenant, operator


def grant_operator(own: Kube, tenant: Kube) -> str:
    """Create the chart's account and roles, and return a kubeconfig of that account."""
    watched = f"watchNamespaces={{{own.namespace},{tenant.namespace}}}"
    show = ["--set", watched, "--set", "replicas=1", "--show-only", "templates/rbac.yaml"]
    roles = run([*HELM_TEMPLATE, RELEASE, str(OPERATOR_CHART), "-n", own.namespace, *show])
    run(["kubectl", "apply", "-f", "-"], text=roles)
    grant_crd_reads(own)
    config = json.loads(run(["kubectl", "config", "view", "--minify", "--flatten", "-o", "json"]))
    config["users"][0]["user"] = {"token": own.kubectl("create", "token", RELEASE, "--duration=2h").strip()}
    return json.dumps(config)


def run_steps(steps: Mapping[str, Callable[[], None]], only: str, kube: Kube) -> int:
    """Run the steps whose names match, and return the exit status."""
    status = 0
    for name, step in steps.items():
        if not re.search(only, name):
            continue
        began_s, verdict = time.monotonic(), "ok"
        try:
            step()
        except Unsupported as error:
            verdict = f"not run: {error}"
            if os.environ.get(MUST_RUN):
                status = 1
        except (Failed, AssertionError) as error:
            status, verdict = 1, f"FAILED: {error!r}"
            tell_state(kube)
        print(f"{name}: {time.monotonic() - began_s:.0f} s, {verdict}", flush=True)
    return status
