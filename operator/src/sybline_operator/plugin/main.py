"""The entry point `kubectl-sybline`. It passes every command that is not its own to the command line, `sybline`."""

import argparse
import base64
import json
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sybline.cli.main import main as run_command_line
from sybline.util.text import escape_controls
from sybline_operator.plugin.kubectl import BROKER, IN_TURN, Cluster, Kubectl, PluginError
from sybline_operator.plugin.members import choose_member
from sybline_operator.plugin.overview import build_document, describe_cluster
from sybline_operator.plugin.placement import find_pod
from sybline_operator.plugin.report import write_report
from sybline_operator.plugin.tunnel import Tunnel

_USAGE: Final = """\
usage: kubectl sybline CLUSTER COMMAND... [-n NAMESPACE] [--context NAME] [--kubeconfig FILE]

commands:
  jobs [COMMAND]           see why jobs wait; list, retry, run and cancel them
  status [--json]          members, conditions, certificates, the last backup and troubled queues
  console [--port PORT]    forward the console's port, and print its address and the login
  report [--file FILE]     write an archive for a bug report, without secrets and message bodies
  backup list|verify|delete|prune|pin|unpin
                           run with the store's credentials, also while the cluster is down
  any other                run that `sybline` command as the administrator: on this machine, or in a
                           member's pod if it names a file or a server that only the pod finds

examples:
  kubectl sybline orders jobs retry --tenant acme
  kubectl sybline orders queues list
  kubectl sybline orders definitions apply definitions.yaml
  kubectl sybline orders queues --help
"""
_IDENTITY_FLAGS: Final = ("--as", "--as-group", "--as-uid", "--token")  # `--user` and `--server` belong to `sybline`.
_KUBECTL_FLAGS: Final = ("-n", "--namespace", "--context", "--kubeconfig", "--cluster", *_IDENTITY_FLAGS)
_STORE_COMMANDS: Final = ("list", "verify", "delete", "prune", "pin", "unpin")
# These are about a member's own program and files.
_POD_COMMANDS: Final = ("version", "--version", "config", "healthcheck", "log", "recover", "reset-admin")
# In a pod these take no turn, because they may run for hours, or wait for another command.
_LASTING_COMMANDS: Final = ("backup", "bench", "consume", "move", "publish", "request", "top")
_CONSOLE_PORT: Final = 8080
_CONSOLE_START_S: Final = 180
_CONSOLE_OBSTACLES: Final = ("ConsoleRefused", "ConsoleUnavailable")  # Reasons of the condition `Console`.
_POLL_S: Final = 1.0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command and return its exit status. An error is one line on standard error."""
    flags, words = split_flags(sys.argv[1:] if arguments is None else arguments)
    is_asked = len(words) <= 2 and words[-1:] in (["-h"], ["--help"])
    if is_asked or len(words) < 2 or words[0].startswith("-"):
        print(_USAGE, end="", file=sys.stdout if is_asked else sys.stderr)
        return 0 if is_asked else 2
    for number in (signal.SIGTERM, signal.SIGHUP):  # Like Ctrl-C, they must end what was started in the cluster.
        signal.signal(number, signal.default_int_handler)
    try:
        cluster = Cluster.find(Kubectl(flags), words[0])
        with Tunnel(cluster) as tunnel:
            return _run(cluster, tunnel, words[1], words[2:])
    except PluginError as error:
        print(f"kubectl sybline: {escape_controls(str(error))}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 128 + signal.SIGINT


def split_flags(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the flags for `kubectl`, and the other words. Everything after `--` belongs to the latter."""
    flags, words, rest = [], [], iter(arguments)
    for word in rest:
        if word == "--":
            words += [word, *rest]
        elif word in _KUBECTL_FLAGS and (value := next(rest, None)):
            flags += [word, value]
        elif word.partition("=")[0] in _KUBECTL_FLAGS and word.partition("=")[2]:
            flags += word.split("=", 1)
        elif word.rstrip("=") in _KUBECTL_FLAGS:  # An unset shell variable must not select the default namespace.
            return [], []
        elif word.startswith("-n"):
            flags += ["-n", word[2:]]
        else:
            words.append(word)
    return flags, words


def _run(cluster: Cluster, tunnel: Tunnel, command: str, rest: list[str]) -> int:
    parser = argparse.ArgumentParser(prog=f"kubectl sybline {cluster.names.cluster} {command}", allow_abbrev=False)
    if command == "status":
        parser.add_argument("-o", "--output", choices=("table", "json"), default="table", help="default: table")
        parser.add_argument("--json", dest="output", action="store_const", const="json", help="same as --output json")
        if parser.parse_args(rest).output == "json":
            print(json.dumps(build_document(cluster, tunnel), indent=2))
        else:
            print(escape_controls(describe_cluster(cluster, tunnel), is_multiline=True))
        return 0
    if command == "console":
        parser.add_argument("--port", type=int, default=_CONSOLE_PORT, help="local port (default: %(default)s)")
        return _forward_console(cluster, tunnel, parser.parse_args(rest).port)
    if command == "report":
        parser.add_argument("--file", type=Path, help="the archive (default: sybline-CLUSTER-TIME.tar.gz)")
        print(write_report(cluster, tunnel, parser.parse_args(rest).file))
        return 0
    if command == "backup" and rest and rest[0] in _STORE_COMMANDS:
        try:
            from sybline_operator.plugin.store import run_with_store
        except ModuleNotFoundError as error:
            raise PluginError(f"this command needs {error.name}: install sybline[operator]") from error
        return run_with_store(cluster, rest[0], rest[1:])
    if command == "backup" and rest in ([], ["create"]):
        raise PluginError(f"create a SyblineBackup to take a backup, or name a command: {', '.join(_STORE_COMMANDS)}")
    return _run_sybline(cluster, tunnel, command, rest)


def _run_sybline(cluster: Cluster, tunnel: Tunnel, command: str, rest: list[str]) -> int:
    if command in _POD_COMMANDS:
        return _run_in_pod(cluster, choose_member(cluster), command, rest)
    if command in ("login", "logout"):  # They would act on another cluster's saved login.
        raise PluginError(f"the plugin needs no login; for one on this machine, run `sybline {command}`")
    if found := find_pod(cluster, [command, *rest]):
        pod, reason = found
        print(f"kubectl sybline: {escape_controls(reason)}, so the command runs in the pod {pod}", file=sys.stderr)
        return _run_in_pod(cluster, pod, command, rest)
    if (status := run_command_line([command, *rest], reach_member=tunnel.open)) and tunnel.failure:
        print(f"kubectl sybline: {escape_controls(tunnel.failure)}", file=sys.stderr)
    return status


def _run_in_pod(cluster: Cluster, pod: str, command: str, rest: list[str]) -> int:
    """Run a command once. After a failure it may have had its effect, so no other member is tried."""
    words = [*(() if command in _LASTING_COMMANDS else IN_TURN), "sybline", command, *rest]
    return cluster.kubectl.attach(pod, BROKER, words, reads_input=command in ("publish", "request"))


def _wait_for_console(cluster: Cluster) -> None:
    """Wait until its Deployment exists and is available. `kubectl wait` would need version 1.31 for the first.

    The wait goes on after it has printed an obstacle, because that may pass, as when a node is being added.
    """
    kubectl, name, printed = cluster.kubectl, cluster.names.console, ""
    ends_s = time.monotonic() + _CONSOLE_START_S
    available = "--output=jsonpath={.status.availableReplicas}"
    while kubectl.run("get", "deployment", name, "--ignore-not-found", available) in ("", "0"):
        for each in Cluster.find(kubectl, cluster.names.cluster).status.get("conditions", ()):
            if each["type"] == "Console" and each["reason"] in _CONSOLE_OBSTACLES and each["message"] != printed:
                printed = each["message"]
                print(f"kubectl sybline: waiting for the console: {escape_controls(printed)}", file=sys.stderr)
        if time.monotonic() >= ends_s:
            raise PluginError(f"the Deployment {name} is not available after {_CONSOLE_START_S} s; see `status`")
        time.sleep(_POLL_S)


def _read_login(cluster: Cluster, tunnel: Tunnel) -> tuple[str, str]:
    """Return the administrator's name and password. A user may have the permission for only one of the two ways."""
    try:
        data = cluster.kubectl.get("secret", cluster.names.admin_secret).get("data", {})
    except PluginError as denied:
        try:
            member = tunnel.open()
        except PluginError as error:
            raise PluginError(f"{denied}; and from a member: {error}") from error
        return member.user, member.password
    user, password = (base64.b64decode(data.get(key, "")).decode(errors="replace") for key in ("username", "password"))
    return user.strip(), password.strip()


def _forward_console(cluster: Cluster, tunnel: Tunnel, port: int) -> int:
    kubectl, names, spec = cluster.kubectl, cluster.names, cluster.body["spec"]
    if spec.get("hibernate"):
        raise PluginError(f"{names.cluster} has spec.hibernate, which stops its console")
    if not spec.get("console", {}).get("enabled"):
        raise PluginError(f"the console of {names.cluster} is off: set spec.console.enabled to true")
    user, password = _read_login(cluster, tunnel)
    _wait_for_console(cluster)
    command = kubectl.command("port-forward", f"service/{names.console}", f"{port}:http")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:  # noqa: S603 - the user's own kubectl
        assert process.stdout is not None
        line, is_announced = "", False
        try:
            for line in process.stdout:
                if line.startswith("Forwarding from") and not is_announced:
                    is_announced, bound = True, line.split()[2].rpartition(":")[2]
                    text = f"console:  http://localhost:{bound}\nuser:     {user}\npassword: {password}"
                    print(escape_controls(text, is_multiline=True), flush=True)
        except KeyboardInterrupt:
            return 0
        finally:
            process.kill()
    raise PluginError(line.strip() or "`kubectl port-forward` has ended")
