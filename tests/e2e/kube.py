"""kubectl and helm as an administrator uses them, with deadlines, on the cluster that KUBECONFIG names."""

import base64
import json
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

Json = dict[str, Any]
COMMAND_S = 120.0
STEP_S = 240.0  # It only ends a hang. While pods start on two busy cores, one reconcile can take half a minute.
POLL_S = 1.0  # Most polls start kubectl, which takes a tenth of a second of CPU time from the cluster.
OPERATOR = "sybline-operator"  # as the source of events
ending = threading.Event()  # set: the run is being ended, and every wait fails


class Failed(Exception):
    """A command failed, or a condition did not come true in time."""


class Unsupported(Failed):
    """A scenario cannot run on this kind of cluster, and has changed nothing."""


def run(command: Sequence[str], *, text: str = "", deadline_s: float = COMMAND_S) -> str:
    """Run a command and return what it printed.

    Raises:
        Failed: it ended with an error or not in time.
    """
    try:
        done = subprocess.run(
            list(command), input=text, capture_output=True, text=True, timeout=deadline_s, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{' '.join(command)}: no end within {deadline_s:g} s") from error
    except OSError as error:  # there is no such program
        raise Failed(f"{command[0]}: {error.strerror}") from error
    if done.returncode:
        raise Failed(f"{' '.join(command)}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def wait_for(what: str | Callable[[], str], condition: Callable[[], bool], *, deadline_s: float) -> float:
    """Wait for a condition and return the seconds it took. If a command in it fails, it is asked again.

    If `what` is a function, the error message has its last result.

    Raises:
        Failed: not in time.
    """
    began_s, last = time.monotonic(), ""
    while time.monotonic() - began_s < deadline_s:
        try:
            if condition():
                return time.monotonic() - began_s
        except Failed as error:
            last = f" ({error})"
        if ending.wait(POLL_S):
            raise Failed("the run is being ended")
    awaited = what if isinstance(what, str) else what()
    raise Failed(f"not within {deadline_s:g} s: {awaited}{last}")


class Kube:
    """One namespace of a Kubernetes cluster."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace

    def kubectl(self, *arguments: str, text: str = "") -> str:
        return run(["kubectl", "-n", self.namespace, *arguments], text=text)

    def get(self, kind: str, name: str) -> Json:
        found: Json = json.loads(self.kubectl("get", kind, name, "-o", "json"))
        return found

    def list(self, kind: str, selector: str = "") -> Sequence[Json]:
        arguments = ["get", kind, "-o", "json", *(["-l", selector] if selector else [])]
        return list(json.loads(self.kubectl(*arguments))["items"])

    def apply(self, body: Json) -> None:
        self.kubectl("apply", "-f", "-", text=json.dumps(body))

    def patch(self, kind: str, name: str, body: Json) -> None:
        self.kubectl("patch", kind, name, "--type=merge", "-p", json.dumps(body))

    def secret(self, name: str) -> dict[str, str]:
        data = self.get("secret", name)["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}


def warnings_in(kube: Kube) -> list[str]:
    """Return the Warning events of the operator and of probes as text.

    On a busy machine, Kubernetes itself causes others, for instance while a kubelet waits for its cache of Secrets.
    """
    return [
        f"{event['involvedObject'].get('name')}: {event['reason']}: {event['message']}"
        for event in kube.list("event")
        if event["type"] == "Warning"
        and (event["reason"] == "Unhealthy" or event.get("source", {}).get("component") == OPERATOR)
    ]
