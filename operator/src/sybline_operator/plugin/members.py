"""Finds a member that responds. The pod on a lost node looks ready for most of a minute, and `kubectl exec` hangs."""

import select
import socket
import subprocess
import time
from collections.abc import Sequence
from typing import Final

from sybline_operator.plugin.kubectl import BROKER, CALL_S, Cluster, PluginError, describe_failure

_NEXT_S: Final = 3.0  # After this time the next member is tried too. The first may only be slow, so it goes on.
_LINE_BYTES_MAX: Final = 2 * 1024 * 1024  # The line may have a Secret, which has 1 MiB at most.


class Script:
    """A bash script in a member's container. `socket` is its standard input and output."""

    def __init__(self, cluster: Cluster, pod: str, text: str) -> None:
        self.pod, self.first_line = pod, b""
        self.socket, theirs = socket.socketpair()
        with theirs:  # In a session of its own, kubectl outlives Ctrl-C, so that a command can still log out.
            self._process = subprocess.Popen(  # noqa: S603 - the user's own kubectl
                cluster.kubectl.command("exec", "-i", pod, f"--container={BROKER}", "--", "bash", "-c", text),
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=subprocess.PIPE,
                start_new_session=True,
            )

    def fileno(self) -> int:
        return self.socket.fileno()

    def read(self) -> bool:
        """Read what has arrived of the first line, and return whether that is complete, or raise PluginError."""
        if data := self.socket.recv(_LINE_BYTES_MAX - len(self.first_line)):
            self.first_line += data
            return data.endswith(b"\n")
        try:
            error = self._process.communicate(timeout=_NEXT_S)[1].decode(errors="replace")
        except subprocess.TimeoutExpired as late:
            raise PluginError("`kubectl exec` has printed no complete line") from late
        raise PluginError(describe_failure("exec", self._process.returncode, error))

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        assert self._process.stderr is not None
        self._process.stderr.close()
        self.socket.close()


def start_script(cluster: Cluster, text: str, pods: Sequence[str], timeout_s: float = CALL_S) -> Script:
    """Return a script in the first of the pods in which it prints a line, or raise PluginError.

    It may start in several pods, so it must change nothing before it gets input.
    """
    untried, ends_s = list(pods), time.monotonic() + timeout_s
    errors = dict.fromkeys(pods, f"`kubectl exec` has not reached the member within {timeout_s:g} s")
    started: list[Script] = []
    next_s = 0.0  # When the next pod is tried. A part of a line does not bring that forward.
    try:
        while (untried or started) and (now_s := time.monotonic()) < ends_s:
            if untried and now_s >= next_s:
                started.append(Script(cluster, untried.pop(0), text))
                next_s = now_s + _NEXT_S
            for script in select.select(started, [], [], (next_s if untried else ends_s) - now_s)[0]:
                try:
                    if script.read():
                        started.remove(script)
                        return script
                except PluginError as error:
                    errors[script.pod], next_s = str(error), 0.0
                    started.remove(script)
                    script.close()
    finally:
        for script in started:
            script.close()
    is_one_cause = len(set(errors.values())) == 1
    raise PluginError(errors[pods[0]] if is_one_cause else "; ".join(map(": ".join, errors.items())))


def choose_member(cluster: Cluster) -> str:
    """Return the pod of a member that has just responded, or raise PluginError."""
    script = start_script(cluster, "echo", cluster.list_members())
    script.close()
    return script.pod


def find_member(cluster: Cluster, condition: str) -> str | None:
    """Return the first responding pod in which a shell condition holds. Raise PluginError if none responds."""
    pods, timeout_s, has_response = sorted(cluster.list_members()), CALL_S, False
    while pods:
        began_s = time.monotonic()
        try:
            script = start_script(cluster, f"{condition}; echo $?", pods, timeout_s)
        except PluginError:
            if has_response:
                return None
            raise
        script.close()
        if script.first_line == b"0\n":
            return script.pod
        pods.remove(script.pod)
        # The others get about as long as this one took, so that a lost node costs only seconds.
        timeout_s, has_response = time.monotonic() - began_s + _NEXT_S * len(pods), True
    return None
