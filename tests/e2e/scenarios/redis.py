"""Sessions in a Redis inside the cluster, over TLS: switched to and back under load, with an outage in between.

Needs an image with `redis-server`: SYBLINE_E2E_REDIS_IMAGE names it.
"""

import asyncio
import os
from typing import Final

import grpc

from tests.e2e.certificates import secret
from tests.e2e.kube import Json, Unsupported, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, condition_of, reason_in
from tests.support.certificates import Authority
from tests.support.client import Client

IMAGE: Final = os.environ.get("SYBLINE_E2E_REDIS_IMAGE", "")
NAME: Final = "redis"
REALM: Final = "e2e"
PASSWORD: Final = "of-redis"
CERTIFICATE: Final = "redis-certificate"
PORT: Final = 6379
AWAY: Final = "session store is unreachable"
MEMBERS: Final = 3
_CERTIFICATE_DIRECTORY: Final = "/certificate"


def move_sessions(life: Life) -> None:
    """Ask for Redis before its password exists, then provide it. Go back to the log while Redis is away for good."""
    if not IMAGE:
        raise Unsupported("SYBLINE_E2E_REDIS_IMAGE names no image with redis-server")
    authority = Authority()
    host = f"{NAME}.{life.kube.namespace}.svc"
    life.kube.apply(secret(CERTIFICATE, authority, authority.issue(hosts=[host], identity="")))
    for body in (_deployment(), _service()):
        life.kube.apply(body)
    wait_for("Redis is ready", lambda: _ready_servers(life) == 1, deadline_s=SETTLED_S)
    before = life.uids()
    _check_that_a_missing_secret_restarts_no_member(life, host)
    _check_that_a_wrong_password_restarts_one_member(life)
    _choose_password(life, PASSWORD)
    _await_restarts(life, before)
    assert _log_in(life) == "", "no login with Redis"
    _check_outage(life)
    _stop_redis(life)
    before = life.uids()
    life.patch({"sessions": {"store": "Log"}})
    _await_restarts(life, before)
    assert _log_in(life) == "", "no login without Redis"


def _await_restarts(life: Life, before: dict[str, str]) -> None:
    old = set(before.values())
    wait_for("all members are restarted", lambda: not old & set(life.uids().values()), deadline_s=SETTLED_S)
    life.settle(MEMBERS)


def _stop_redis(life: Life) -> None:
    life.kube.kubectl("scale", "deployment", NAME, "--replicas=0")
    wait_for("Redis is gone", lambda: _log_in(life) == AWAY, deadline_s=SETTLED_S)


def _check_that_a_missing_secret_restarts_no_member(life: Life, host: str) -> None:
    before = life.incarnations()
    life.patch(
        {
            "sessions": {
                "store": "Redis",
                "realm": REALM,
                "redis": {
                    "addresses": [f"rediss://{host}"],
                    "username": "sybline",
                    "passwordSecretRef": {"name": NAME},
                    "caSecretRef": {"name": CERTIFICATE},
                    "certificateSecretName": CERTIFICATE,
                },
            }
        }
    )
    text = f"passwordSecretRef: the Secret {NAME} does not exist"
    wait_for("the status names the Secret", lambda: text in life.status().get("phase", ""), deadline_s=SETTLED_S)
    assert condition_of(life.status(), "Available") == "True"
    assert life.incarnations() == before, "a member was restarted"


def _check_that_a_wrong_password_restarts_one_member(life: Life) -> None:
    before = life.uids()
    _choose_password(life, "wrong")
    wait_for("the status says that it is wrong", lambda: "password pair" in _ailment(life), deadline_s=SETTLED_S)
    now = life.uids()
    assert sum(now.get(name) != uid for name, uid in before.items()) == 1, "another number of members was restarted"


def _choose_password(life: Life, password: str) -> None:
    secret: Json = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME}}
    life.kube.apply({**secret, "stringData": {"password": password}})


def _ailment(life: Life) -> str:
    """Return why members cannot use Redis, as the status says it; "": they can."""
    is_it = reason_in(life.status(), "Degraded") == "SessionStoreUnreachable"
    found = [each["message"] for each in life.status()["conditions"] if each["type"] == "Degraded"]
    return found[0] if is_it else ""


def _check_outage(life: Life) -> None:
    """Delete the server. New programs wait, the load goes on, and the operator still sees every member."""
    _stop_redis(life)
    brokers = life.incarnations()
    life.patch({"config": {"queues": {"lease_s": 6}}})  # lets the operator reconcile
    wait_for("the status names all members", lambda: _ailment(life).count(life.name) >= MEMBERS, deadline_s=SETTLED_S)
    assert condition_of(life.status(), "QuorumHealthy") == "True"
    life.kube.kubectl("scale", "deployment", NAME, "--replicas=1")
    wait_for("logins work again", lambda: _log_in(life) == "", deadline_s=SETTLED_S)
    life.patch({"config": {"queues": {"lease_s": 5}}})
    life.settle(MEMBERS)
    assert life.incarnations() == brokers, "a member was restarted"


def _log_in(life: Life) -> str:
    """Log in as a new client, and return the error, or an empty string on success."""

    async def log_in() -> str:
        async with Client(life.addresses()[0], trust=life.trust()) as client:
            try:
                await client.login()
                await client.logout()
            except grpc.aio.AioRpcError as error:
                return error.details() or error.code().name
        return ""

    return asyncio.run(log_in())


def _ready_servers(life: Life) -> int:
    found = life.kube.get("deployment", NAME)
    return int(found.get("status", {}).get("readyReplicas", 0))


def _deployment() -> Json:
    """Return a Redis server with exactly the permissions of docs/operations/redis.md."""
    tls = {"cert": "tls.crt", "key": "tls.key", "ca-cert": "ca.crt"}
    words = ["--port", "0", "--tls-port", str(PORT), "--save", "", "--dir", "/tmp"]
    words += [word for name, file in tls.items() for word in (f"--tls-{name}-file", f"{_CERTIFICATE_DIRECTORY}/{file}")]
    rights = ["sybline", "on", f">{PASSWORD}", f"~{REALM}:session:*", "+get", "+set", "+del", "+ping"]
    words += ["--user", *rights, "--user", "default", "off"]
    container = {
        "name": NAME,
        "image": IMAGE,
        "imagePullPolicy": "IfNotPresent",
        "command": ["redis-server", *words],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [
            {"name": "certificate", "mountPath": _CERTIFICATE_DIRECTORY},
            {"name": "tmp", "mountPath": "/tmp"},
        ],
    }
    pod = {
        "securityContext": {"runAsNonRoot": True, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"}},
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [
            {"name": "certificate", "secret": {"secretName": CERTIFICATE}},
            {"name": "tmp", "emptyDir": {}},
        ],
    }
    labels = {"app": NAME}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": NAME},
        "spec": {
            "replicas": 1,
            "strategy": {"type": "Recreate"},
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    }


def _service() -> Json:
    ports = [{"port": PORT}]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": NAME},
        "spec": {"selector": {"app": NAME}, "ports": ports},
    }


SCENARIOS = (Scenario("sessions in Redis, and back", move_sessions),)
