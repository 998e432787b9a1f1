"""Calls `kubectl` for one SyblineCluster, and runs `sybline` in its pods."""

import json
import re
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, KIND, PLURAL, Names

CALL_S: Final = 60.0
BROKER: Final = "broker"  # `resource.pod_rules` has this name too, but needs the packages of the operator.
_STOP_S: Final = 30.0  # for an interrupted command to end
STANDARD_INPUT: Final = ("-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0")
# `kubectl exec` passes no signal on, so without a terminal the command would run on.
_SIGNAL: Final = 'for p in /proc/[0-9]*; do if grep -qsa "$1" $p/environ; then kill -s "$2" ${p#/proc/}; fi; done'

# Python takes tens of megabytes from a member's memory limit, so such processes take turns in its container.
IN_TURN: Final = (
    "sh",
    "-c",
    'exec 9<"${TMPDIR:-/tmp}"; flock -w 50 9 || { echo "another command runs in this pod" >&2; exit 1; }; exec "$@"',
    "sh",
)


class PluginError(Exception):
    """The command failed. The text is one line for the user."""


def describe_failure(verb: str, status: int, stderr: str) -> str:
    """Return the last line of kubectl's error, without the encoded command in its URL."""
    lines = [line for line in stderr.splitlines() if line and not line.startswith("command terminated")]
    return re.sub(r'\?command=[^\s"]*', "", lines[-1]) if lines else f"`kubectl {verb}` exited with {status}"


@dataclass(frozen=True, slots=True)
class Kubectl:
    """`kubectl` with the user's flags, such as the namespace. It reads KUBECONFIG itself."""

    flags: Sequence[str] = ()

    def command(self, *arguments: str) -> list[str]:
        """Return a command line, or raise PluginError if there is no `kubectl`."""
        if (program := shutil.which("kubectl")) is None:
            raise PluginError("kubectl is not in PATH")
        return [program, *self.flags, *arguments]

    def run(self, *arguments: str, text: str = "", timeout_s: float = CALL_S) -> str:
        """Return the output of a command, or raise PluginError with the last line of its error."""
        try:
            done = subprocess.run(  # noqa: S603 - the user's own kubectl, without a shell
                self.command(*arguments),
                input=text,
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                timeout=timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise PluginError(f"`kubectl {arguments[0]}` has not ended within {timeout_s:g} s") from error
        if done.returncode:
            raise PluginError(describe_failure(arguments[0], done.returncode, done.stderr))
        return done.stdout

    def find_namespace(self) -> str:
        """Return the namespace of the flags, or else of the context."""
        given = [value for flag, value in pairwise(self.flags) if flag in ("-n", "--namespace")]
        return given[-1] if given else self.run("config", "view", "--minify", "-o=jsonpath={..namespace}") or "default"

    def get(self, *arguments: str) -> Json:
        found: Json = json.loads(self.run("get", *arguments, "--output=json"))
        return found

    def list_all(self, kind: str, *arguments: str) -> Sequence[Json]:
        return list(self.get(kind, *arguments)["items"])

    def attach(self, pod: str, container: str, words: Sequence[str], *, reads_input: bool = False) -> int:
        """Run a command in a pod with this process's output and terminal, and return its exit status."""
        where = (pod, f"--container={container}", "--")
        if sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty():
            return subprocess.call(self.command("exec", "-it", *where, *words))  # noqa: S603 - as above
        mark = f"KUBECTL_SYBLINE={secrets.token_hex(8)}"
        # With -i, kubectl drains standard input, which may be that of the caller's loop.
        reads_input |= any(word.rpartition("=")[2] in STANDARD_INPUT for word in words)
        command = self.command("exec", *["-i"] * reads_input, *where, "env", mark, *words)
        # In a session of its own, kubectl outlives Ctrl-C, and prints what the command writes until it has ended.
        with subprocess.Popen(command, start_new_session=True) as process:  # noqa: S603 - as above
            try:
                if (status := process.wait()) < 0:  # As in `| head`, where SIGPIPE ends kubectl.
                    self.run("exec", *where, "sh", "-c", _SIGNAL, "sh", mark, "TERM")
                return status if status >= 0 else 128 - status
            except KeyboardInterrupt:
                self.run("exec", *where, "sh", "-c", _SIGNAL, "sh", mark, "INT")
                with suppress(subprocess.TimeoutExpired):
                    return process.wait(_STOP_S)
                return 128 + signal.SIGINT
            finally:
                process.kill()


@dataclass(frozen=True, slots=True)
class Cluster:
    """A SyblineCluster, as it was when the command began."""

    kubectl: Kubectl
    body: Json

    @classmethod
    def find(cls, kubectl: Kubectl, name: str) -> "Cluster":
        """Read the resource, or raise PluginError."""
        found = kubectl.run("get", f"{PLURAL}.{GROUP}", name, "--ignore-not-found", "--output=json")
        if not found.strip():
            raise PluginError(f"there is no {KIND} {name} in the namespace {kubectl.find_namespace()}")
        return cls(kubectl, json.loads(found))

    @property
    def names(self) -> Names:
        return Names.of(self.body)

    @property
    def status(self) -> Json:
        status: Json = self.body.get("status", {})
        return status

    @property
    def selector(self) -> str:
        """Return the flag that selects the members' pods and the cluster's other objects."""
        return "--selector=" + ",".join(f"{key}={value}" for key, value in self.names.selector.items())

    def list_members(self) -> list[str]:
        """Return the pods of the running members, or raise PluginError. Ready followers come first, then the leader."""
        states = [
            (not is_ready(pod), pod["metadata"]["name"] == self.status.get("leader"), pod["metadata"]["name"])
            for pod in self.kubectl.list_all("pods", self.selector)
            for each in pod.get("status", {}).get("containerStatuses", ())
            if each["name"] == BROKER and "running" in each["state"] and "deletionTimestamp" not in pod["metadata"]
        ]
        if not states:
            raise PluginError(f"no member of {self.names.cluster} runs: {self.status.get('phase', 'it has no status')}")
        return [name for *_, name in sorted(states)]

    def run_in(self, pod: str, *command: str) -> str:
        """Return the output of a command in a member's container, or raise PluginError."""
        return self.kubectl.run("exec", pod, f"--container={BROKER}", "--", *IN_TURN, *command)


def is_ready(pod: Json) -> bool:
    """Return whether a pod is ready. Its containers still count as ready after its node is lost."""
    return any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", ()))
