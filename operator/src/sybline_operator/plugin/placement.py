"""Decides, before a command starts, whether it needs a package, a file or a server that only a member's pod has."""

import io
import os
import shlex
import socket
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import redirect_stderr, redirect_stdout, suppress
from importlib import import_module
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from sybline.addresses import host_and_port
from sybline.cli.main import build_parser
from sybline_operator.plugin.kubectl import STANDARD_INPUT, Cluster, PluginError
from sybline_operator.plugin.members import choose_member, find_member

# A module that a command needs, and the extra with which it can be imported.
_MODULES: Final = {
    "definitions": ("pysyncobj", "broker"),
    "move": ("sybline.cli.commands.move_command", "broker"),
    "backup": ("sybline.cli.commands.backup_commands", "broker"),
    "top": ("rich", "terminal"),
    "completion": ("shtab", "terminal"),
}
# The arguments whose text is a path or a URL. All other files have the type Path.
_PLACES: Final = {
    "users": ("file",),
    "definitions": ("source",),
    "move": ("source", "target", "source_amqp", "target_amqp"),
    "backup": ("location", "endpoint"),
}
_PORTS: Final = {"http": 80, "https": 443, "amqp": 5672, "amqps": 5671}
_LOGIN_VARIABLES: Final = ("SYB_PASSWORD", "SYB_TOKEN", "SYB_TOKEN_FILE", "SYB_PROFILE")
_CONNECT_S: Final = 2
_VOLUME: Final = Path("/data")


def find_pod(cluster: Cluster, words: Sequence[str]) -> tuple[str, str] | None:
    """Return the pod in which a command must run, and why; or None if it runs here."""
    arguments = _parse(words)
    if arguments is None:
        return None
    places = [text for name in _PLACES.get(words[0], ()) if (text := getattr(arguments, name, None))]
    files = [each for each in vars(arguments).values() if isinstance(each, Path)]
    files += [Path(each) for each in places if "://" not in str(each)]
    files = [each for each in files if str(each) not in STANDARD_INPUT]
    lacking = dict(_list_missing_files(files))
    if not any(map(os.path.exists, files)):  # A pod would lack those.
        lacking |= _list_unreachable_servers(arguments, map(str, places))
    # With --server, a command needs no member. Any other reports the same error when it connects.
    with suppress(PluginError):
        if lacking and (pod := find_member(cluster, " || ".join(lacking.values()))):
            return pod, f"this machine cannot find {', '.join(lacking)}"
    if extra := _find_missing_extra(words[0], arguments):
        return choose_member(cluster), f"this machine lacks sybline[{extra}]"
    return None


def _parse(words: Sequence[str]) -> Namespace | None:
    """Parse silently. The command prints its help, its warnings and its errors when it runs."""
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()), suppress(SystemExit, ModuleNotFoundError):
        return build_parser(is_lazy=True).parse_args(words)
    return None


def _find_missing_extra(command: str, arguments: Namespace) -> str:
    if command not in _MODULES or _has_local_login(arguments):
        return ""
    module, extra = _MODULES[command]
    try:
        import_module(module)
    except ModuleNotFoundError:
        return extra
    return ""


def _list_missing_files(files: Sequence[Path]) -> Iterator[tuple[str, str]]:
    """Yield each file that is not here, with the condition under which it is a pod's."""
    for file in files:
        missing = [each for each in (file, *file.parents) if not os.path.lexists(each)]
        if len(missing) > 1 and missing[-1] == _VOLUME and os.access("/", os.W_OK):
            missing.pop()  # A new backup that can be written here must not fill the member's own volume.
        if missing:
            # A file that the command will write belongs to the machine that has more of its directories.
            test = ("-e", missing[-1]) if file.is_absolute() else ("-f", file)
            yield str(file), shlex.join(["test", *map(str, test)])


def _has_local_login(arguments: Namespace) -> bool:
    """Return whether a command bypasses the cluster with a login that a pod would not have."""
    given = vars(arguments).get
    by_variable = any(map(os.environ.get, _LOGIN_VARIABLES)) and not (given("password_file") or given("token_file"))
    return bool(given("profile") or (given("server") and by_variable))


def _list_unreachable_servers(arguments: Namespace, places: Iterator[str]) -> Iterator[tuple[str, str]]:
    """Yield each server that cannot be reached from here, with the condition under which a pod reaches it."""
    if _has_local_login(arguments):
        return
    members = getattr(arguments, "server", None) or []
    servers = [[host_and_port(each) for each in ([members] if isinstance(members, str) else members)]]
    for place in places:
        with suppress(ValueError):  # The command says what is wrong with its URL.
            if (url := urlsplit(place)).hostname and url.scheme in _PORTS:
                servers.append([(url.hostname, url.port or _PORTS[url.scheme])])
    for addresses in servers:
        if any(map(_is_reachable, addresses)):
            continue
        for host, port in addresses:
            yield host, shlex.join(["timeout", str(_CONNECT_S), "bash", "-c", ':<>"$0"', f"/dev/tcp/{host}/{port}"])


def _is_reachable(address: tuple[str, int]) -> bool:
    with suppress(OSError, UnicodeError), socket.create_connection(address, _CONNECT_S):
        return True
    return False
