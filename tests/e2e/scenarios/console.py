"""The web console that the operator runs. Its pod may end at any time, because logins are not in it."""

import contextlib
import json
import subprocess
import urllib.request
from collections.abc import Iterator

from tests.e2e.kube import Failed, Json, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life, Scenario
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port

ANSWER_S = 30.0
HOST = "console.example.com"


def restart_console(life: Life) -> None:
    """Log in to the console, delete its pod, and go on with the same login."""
    life.patch({"console": {"enabled": True, "ingress": {"host": HOST}}})
    port = free_port()  # of both connections: the cookie has its name from the port
    with forwarded(life, port):
        cookie = log_in(port)
        wait_all_serve(port, cookie)
    wait_for("the condition Console is True", lambda: life.condition("Console") == "True", deadline_s=SETTLED_S)
    assert len(life.pods()) == 3, "the console's pod has the label by which users select members"
    wait_for("there is an Ingress for the host", lambda: hosts(life) == [HOST], deadline_s=SETTLED_S)
    life.kube.kubectl("delete", "pod", "-l", selector(life))
    with forwarded(life, port):
        wait_all_serve(port, cookie)
    life.patch({"console": {"enabled": False, "ingress": None}})
    wait_for(
        "the console is gone",
        lambda: not life.kube.list("pod", selector(life)) and not hosts(life),
        deadline_s=GONE_S,
    )
    life.settle(3)


def log_in(port: int) -> str:
    """Return the cookie of a login. The first one may find a console that no member has answered yet."""
    body = json.dumps({"user": ADMIN, "password": ADMIN_PASSWORD}).encode()
    cookies: list[str] = []

    def is_in() -> bool:
        cookies.append(ask(port, "login", body=body)[1])
        return True

    wait_for("the console logs its user in", is_in, deadline_s=SETTLED_S)
    return cookies[0]


def selector(life: Life) -> str:
    """Return what finds the console's pod."""
    return f"app.kubernetes.io/name=sybline-console,sybline.io/part-of={life.name}"


def hosts(life: Life) -> list[str]:
    """Return the hosts that Ingresses lead to the cluster."""
    return [rule["host"] for each in life.kube.list("ingress") for rule in each["spec"]["rules"]]


def are_ready(pods: list[Json]) -> bool:
    """Return whether there are pods, and all of them are ready."""
    conditions = [{each["type"]: each["status"] for each in pod["status"].get("conditions", [])} for pod in pods]
    return bool(pods) and all(each.get("Ready") == "True" for each in conditions)


@contextlib.contextmanager
def forwarded(life: Life, port: int) -> Iterator[None]:
    """Forward a port to the console, as its page in the manual says, once its pod is ready."""
    wait_for("the console is ready", lambda: are_ready(life.kube.list("pod", selector(life))), deadline_s=SETTLED_S)
    where = ["-n", life.kube.namespace, f"svc/{life.name}-console", f"{port}:8080"]
    command = ["kubectl", "port-forward", *where]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline().startswith("Forwarding"), "kubectl forwards nothing"
            yield
        finally:
            process.terminate()


def wait_all_serve(port: int, cookie: str) -> None:
    """Wait until the console says that three members serve."""

    def all_serve() -> bool:
        found, _ = ask(port, "members", cookie=cookie)
        return [member["ready"] for member in found["members"]] == [True] * 3

    wait_for("the console shows three members that serve", all_serve, deadline_s=SETTLED_S)


def ask(port: int, path: str, *, body: bytes | None = None, cookie: str = "") -> tuple[Json, str]:
    """Return the console's answer, and the cookie that it sets.

    Raises:
        Failed: it refuses, or does not answer.
    """
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api/{path}", body, {"Cookie": cookie})
    try:
        with urllib.request.urlopen(request, timeout=ANSWER_S) as answer:
            return json.load(answer), answer.headers.get("Set-Cookie", "").partition(";")[0]
    except OSError as error:
        raise Failed(f"/api/{path}: {error}") from error


SCENARIOS = (Scenario("restart the web console", restart_console),)
