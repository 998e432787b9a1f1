"""`sybline-operator`: run the operator, or print the CRD."""

import argparse
import asyncio
import logging
import os
import socket
import sys
from importlib.metadata import version
from pathlib import Path
from typing import Final

from sybline.util.server_packages import OutdatedPackageError, check_server_packages
from sybline.util.text import trim

IMAGE_VARIABLE: Final = "SYBLINE_OPERATOR_BROKER_IMAGE"
DEFAULT_IMAGE: Final = f"sybline:{version('sybline')}"
# `make manifest` writes it, because the models need the extra `operator`, and printing the CRDs does not.
CRDS: Final = Path(__file__).with_name("crds.yaml")


def main() -> int:
    """Run the command and return the exit status."""
    parser = argparse.ArgumentParser(
        prog="sybline-operator", description="Turns SyblineCluster resources into running clusters.", allow_abbrev=False
    )
    commands = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
    run = commands.add_parser("run", help="reconcile clusters until SIGTERM", allow_abbrev=False)
    run.add_argument(
        "--namespace",
        type=trim,
        action="append",
        default=[],
        metavar="NAME",
        help="only this namespace; may be repeated (default: all)",
    )
    run.add_argument("--listen", type=trim, default="", metavar="HOST:PORT", help="serve /livez, /readyz and /metrics")
    run.add_argument("--scaler", type=trim, default="", metavar="HOST:PORT", help="serve KEDA's external scaler")
    run.add_argument(
        "--lease",
        type=trim,
        default="",
        metavar="NAME",
        help="use this Lease in the operator's own namespace for leader election",
    )
    run.add_argument("--log-level", type=trim, default="info", choices=("debug", "info", "warning", "error"))
    run.set_defaults(run=_run)
    crd = commands.add_parser("crd", help="print the CRDs", allow_abbrev=False)
    crd.set_defaults(run=_print_crd)
    arguments = parser.parse_args()
    try:
        status: int = arguments.run(arguments)
    except ModuleNotFoundError as error:
        package = (error.name or "").partition(".")[0]
        if package in ("", "sybline", "sybline_operator"):
            raise
        sys.stderr.write(f"sybline-operator: {package} is missing: install sybline[operator], not only sybline\n")
        return 1
    except OutdatedPackageError as error:
        sys.stderr.write(f"sybline-operator: {error}\n")
        return 1
    return status


def _run(arguments: argparse.Namespace) -> int:
    # gRPC logs every failed handshake itself. It reads this variable on import.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    check_server_packages("operator")
    from sybline.telemetry.logging import configure_logging
    from sybline_operator.process.lease import Candidate
    from sybline_operator.process.operate import Settings, operate

    configure_logging(level=arguments.log_level, member=None, stream=sys.stderr)
    if arguments.log_level != "debug":
        for name in ("kopf.objects", "kopf.activities"):  # one line for each event of each object
            logging.getLogger(name).setLevel(logging.WARNING)
    # In a pod, the identity is the pod's name, so that a restarted container resumes its Lease at once.
    identity = os.environ.get("POD_NAME") or f"{socket.gethostname()}-{os.getpid()}"
    namespace = os.environ.get("POD_NAMESPACE") or next(iter(arguments.namespace), "default")
    settings = Settings(
        namespaces=tuple(arguments.namespace),
        default_image=trim(os.environ.get(IMAGE_VARIABLE, "")) or DEFAULT_IMAGE,
        identity=identity,
        own_namespace=os.environ.get("POD_NAMESPACE", ""),
        listen=arguments.listen,
        scaler=arguments.scaler,
        lease=Candidate(namespace, arguments.lease, identity) if arguments.lease else None,
    )
    asyncio.run(operate(settings))
    return 0


def _print_crd(_: argparse.Namespace) -> int:
    sys.stdout.write(CRDS.read_text(encoding="utf-8"))
    return 0


if __name__ == "__main__":
    sys.exit(main())
