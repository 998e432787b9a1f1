"""Everything by `kubectl apply`: `python -m tests.e2e.gitops`, as a part of `make e2e LONG=1`.

An install.yaml installs the operator. One set of manifests brings a cluster, queues, a user, a worker and scheduled
backups, and brings them back with their messages after the namespace was deleted.
"""

import argparse
import re
import secrets
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from charts.generate import MANIFEST
from tests.e2e.chosen import use_or_exit
from tests.e2e.installation import RELEASE, create_namespace, delete_namespace, tell_state
from tests.e2e.kube import Failed, Kube, run
from tests.e2e.readme import OPERATOR_NAMESPACE, make_room, nothing_forbidden, uninstall
from tests.e2e.shop import lose_namespace


@contextmanager
def _namespace(kube: Kube) -> Iterator[Kube]:
    create_namespace(kube)
    try:
        yield kube
    except Failed, AssertionError:
        tell_state(kube)
        raise
    finally:
        delete_namespace(kube)


def main() -> int:
    """Install, run, lose and restore. The exit status is 0 if no message was lost and no request was denied."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], allow_abbrev=False)
    parser.add_argument("--manifest", type=Path, default=MANIFEST, help="an install.yaml, such as that of a release")
    manifest = parser.parse_args().manifest
    [image] = re.findall(r'SYBLINE_OPERATOR_BROKER_IMAGE, value: "(.+)"', manifest.read_text())
    use_or_exit()
    shop, operator = Kube(f"sybline-e2e-{secrets.token_hex(3)}"), Kube(OPERATOR_NAMESPACE)
    make_room(operator)
    try:
        with nothing_forbidden(operator.namespace):
            # Other tests may have left the CRDs, with other field managers.
            run(["kubectl", "apply", "--server-side", "--force-conflicts", "-f", str(manifest)])
            operator.kubectl("rollout", "status", f"deployment/{RELEASE}")
            print(f"{manifest} has installed the operator; members run {image}", flush=True)
            lose_namespace(image, partial(_namespace, shop))
    except Failed, AssertionError:
        traceback.print_exc()
        tell_state(operator)
        return 1
    finally:
        uninstall(operator)
    print("the same manifests restore a deleted namespace with its messages", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
