"""`sybline serve`: runs one member in this process until SIGTERM."""

import argparse
import asyncio
import gc
import importlib
import os
import signal
import sys
import threading
from typing import Any

from sybline.cli.arguments import WRONG_SETTINGS_STATUS, add_command, add_settings_arguments, load_settings_or_report
from sybline.util.server_packages import check_server_packages

_EXAMPLES = """\
examples:
  sybline serve --config member-1.yaml
  sybline serve --config member-1.yaml --set log.level=debug
  SERVER_PORT=2221 RAFT_NODE_ID=1 SYBLINE_ADMIN_PASSWORD_FILE=password sybline serve

Every setting is also an environment variable: listen.grpc_port is SYBLINE_LISTEN__GRPC_PORT.
SIGTERM shuts the member down gracefully; a second one stops it at once. SIGHUP reloads the configuration file and the
certificates, which the member also checks for changes every few seconds.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands,
        "serve",
        "run one member",
        description="Run one member of a cluster in this process.",
        examples=_EXAMPLES,
    )
    add_settings_arguments(parser)
    parser.add_argument(
        "--stop-with-stdin",
        action="store_true",
        help="shut down gracefully when standard input is closed, so as not to outlive the parent process",
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Run the member and return the exit status."""
    # The loop replaces this handler later. Without one, the first process of a container does not get the signal.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(128 + signal.SIGTERM))
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # loading the settings reads the files anyway
    gc.disable()  # it would take a tenth of the start and find nothing; `app` turns it on again
    if arguments.stop_with_stdin:
        threading.Thread(target=_stop_on_stdin_eof, name="stdin", daemon=True).start()
    loaded = load_settings_or_report(arguments)
    if loaded is None:
        return WRONG_SETTINGS_STATUS

    import_member_modules()
    import structlog
    import uvloop

    from sybline import app
    from sybline.telemetry.logging import configure_logging
    from sybline.util.operating_system import IS_LINUX

    settings = loaded.settings
    configure_logging(level=settings.log.level, member=settings.member.id, stream=sys.stderr)
    log = structlog.get_logger(__name__)
    for warning in loaded.warnings:
        log.warning("setting", text=warning)
    if not IS_LINUX:
        log.warning("not_linux", text="on this system members can be tried out; in production they need Linux")
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return runner.run(app.run(loaded))
    except app.StartError as error:
        print(f"sybline: {error}", file=sys.stderr)
        return 1


def import_member_modules() -> None:
    """Import the modules of a member, which takes most of its startup time."""
    # Otherwise gRPC writes lines of its own for each failed handshake. It reads this variable when it is imported.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")

    # The loop looks up names in half of its threads. A name server that hangs keeps each for half a minute, and the
    # names of all other members have to wait.
    os.environ.setdefault("UV_THREADPOOL_SIZE", "64")

    # structlog would load it for colours. That takes a tenth of a second and 10 MB, and members log JSON.
    sys.modules.setdefault("rich", None)  # type: ignore[arg-type]  # as documented for `sys.modules`
    check_server_packages("broker")
    importlib.import_module("sybline.app")


def _stop_on_stdin_eof() -> None:
    """Send SIGTERM to this process at EOF on standard input, as happens when the parent process dies."""
    while os.read(sys.stdin.fileno(), 4096):
        pass
    os.kill(os.getpid(), signal.SIGTERM)
