"""`sybline reset-admin`: asks the local member, through its disk, to reset an administrator's password (ADR-0051)."""

import argparse
import errno
import os
import signal
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from sybline import limits
from sybline.cli.arguments import (
    UsageError,
    add_command,
    add_settings_arguments,
    print_diagnostics,
    seconds,
)
from sybline.cli.connection import OPERATOR_CONFIG
from sybline.cli.credentials import load_secret
from sybline.cli.prompts import ask_new_password
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS
from sybline.util.text import trim, trim_path

_POLL_S: Final = 0.1
_ON_KUBERNETES: Final = "on Kubernetes, run `kubectl annotate --overwrite syb NAME sybline.io/reset-admin=$(date +%s)`"
_EXAMPLES: Final = """\
examples:
  sybline reset-admin --config member-1.yaml
  docker exec -it sybline sybline reset-admin

Run it on the machine of any running member, as the member's user or as root. It needs no login, and restarts nothing.
The user is created if necessary, gets the role ROOT and no other, and loses its sessions. All else stays.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands, "reset-admin", "reset a lost administrator's password, on a member's machine", examples=_EXAMPLES
    )
    add_settings_arguments(parser)
    parser.add_argument("--user", metavar="NAME", help="the administrator (default: admin.username)")
    parser.add_argument(
        "--new-password-file", type=trim_path, metavar="FILE", help="file with the new password (default: a prompt)"
    )
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=30.0,
        metavar="S",
        help="seconds to wait for the member (default: %(default)g)",
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Write the request, wait until the member has carried it out, and return the exit status."""
    try:
        path, name, request = _build_request(arguments)
        with ExitStack() as cleanup:
            if threading.current_thread() is threading.main_thread():
                for number in (signal.SIGTERM, signal.SIGHUP):  # Like Ctrl-C, they must withdraw the request.
                    cleanup.callback(signal.signal, number, signal.signal(number, signal.default_int_handler))
            cleanup.callback(path.unlink, missing_ok=True)  # A request must not take effect days later.
            _write(path, request)
            ends_s = time.monotonic() + arguments.timeout
            while path.exists() and time.monotonic() < ends_s:
                time.sleep(_POLL_S)
            is_done = not path.exists()
    except UsageError as error:
        print_diagnostics([str(error)])
        return WRONG_ARGUMENTS_STATUS
    except OSError as error:
        advice = "; run this command as the member's user" if error.errno in (errno.EACCES, errno.EPERM) else ""
        print_diagnostics([f"cannot write {path}: {error.strerror}{advice}"])
        return 1
    if not is_done:
        text = (
            f"the member has not confirmed the reset within {arguments.timeout:g} s, so the request is withdrawn: it "
            "must be running and have a leader; see administrator_not_reset in its log"
        )
        print_diagnostics([text])
        return 1
    print(f"{name} has a new password and the role ROOT")
    return 0


def _build_request(arguments: argparse.Namespace) -> tuple[Path, str, bytes]:
    import msgspec

    from sybline.config import ConfigError, load_settings
    from sybline.definitions.admin_reset import ResetRequest, reset_file_of

    if arguments.config is None and OPERATOR_CONFIG.exists():
        raise UsageError(_ON_KUBERNETES)
    if arguments.user:
        arguments.set.append(("admin.username", arguments.user))  # The settings validate the name.
    try:
        # The file of the password may be what was lost.
        settings = load_settings(arguments.config, os.environ, dict(arguments.set), is_partial=True).settings
    except ConfigError as error:
        raise UsageError("; ".join(error.problems)) from error
    path, name, file = reset_file_of(settings), settings.admin.username, arguments.new_password_file
    if not path.parent.is_dir():
        raise UsageError(f"there is no directory {path.parent}; pass the settings of a member of this machine")
    password = trim(ask_new_password(name)) if file is None else load_secret(file)
    if not 1 <= len(password.encode()) <= limits.PASSWORD_BYTES_MAX:
        raise UsageError(f"a password has 1 to {limits.PASSWORD_BYTES_MAX} bytes")
    return path, name, msgspec.json.encode(ResetRequest(name, password))


def _write(path: Path, content: bytes) -> None:
    """Create the file atomically, readable only by the member."""
    descriptor, aside = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            if os.geteuid() == 0:
                os.fchown(descriptor, _member_uid(path.parent), -1)
        Path(aside).replace(path)
    finally:
        Path(aside).unlink(missing_ok=True)


def _member_uid(directory: Path) -> int:
    identity = directory / "IDENTITY"  # The directory of a volume may belong to root.
    return (identity if identity.exists() else directory).stat().st_uid
