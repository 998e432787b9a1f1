"""Uses a member as a script does, and prints all machine-readable output as one JSON object, by its source.

It also runs with the interpreter of the last release, so it imports only what that has. A command or a route that fails
is left out, because that release lacks the new ones. The arguments are the gRPC, HTTP and management ports, and the
data directory of a stopped member.
"""

import base64
import contextlib
import http.client
import json
import os
import shlex
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from sybline.cli.main import main

SETUP = ("login", "publish --create first a b c")
COMMANDS = """
queues create q --max-messages 50 --max-bytes 5000 --max-attempts 3 --dead-letters
queues create plain
queues create timed --message-ttl 1h
queues update q --max-messages 60
queues update timed --message-ttl 2h
queues bind q key
users create ann --role PRODUCER --new-password-file password
users set-tags ann monitoring
roles put clerk --allow GetMessages:q
users assign ann clerk
queues allow q --publish ann
exchanges create e --kind topic --alternate other
exchanges bind e k --queue q
policies set p ^timed '{"max-length": 9}'
policies set cap ^timed '{"max-length": 8}' --operator
vhosts create v --max-queues 5
queues create q --vhost v --max-messages 5 --max-attempts 2
settings set queues.deliveries=7
settings list
queues list
queues show q
queues peek first
queues redrive q
queues purge q --yes
consume first --count 1
exchanges list
exchanges show e
exchanges bindings
exchanges trace e k
policies list
vhosts list
vhosts show v
users list
users may ann GetMessages q
roles list
roles show clerk
sessions list
sessions end ann --yes
whoami
members list
members status
members may-stop 1
definitions export --password-hashes
definitions diff file.json
definitions apply file.json
definitions import rabbit.json --dry-run
bench publish --count 10
backup --to store
""".strip().splitlines()
FILES = {
    "password": "a long password",
    "file.json": '{"queues": {"applied": {"messages": 5}}}',
    "rabbit.json": '{"queues": [{"name": "a"}, {"name": "b", "type": "mqtt"}]}',
}
REST = """
definitions login members info/isLeader info/routing info/routing/key info/queues info/queues/q info/queues/none
info/all info/accounts info/roles info/accounts/roles/ann
"""
MANAGEMENT = """
overview cluster-name feature-flags whoami nodes vhosts vhosts/v vhost-limits queues queues/%2F/q queues/%2F/none
exchanges exchanges/%2F/e bindings policies operator-policies users permissions definitions definitions/%2F
health/checks/alarms aliveness-test/%2F
"""


def run(line: str) -> str:
    """Return what a command prints. Some commands write to the descriptor, so that is redirected."""
    kept = os.dup(1)
    with tempfile.TemporaryFile("w+") as file:
        os.dup2(file.fileno(), 1)
        with contextlib.suppress(SystemExit):  # The release lacks the command or a flag.
            main(shlex.split(line))
        sys.stdout.flush()
        os.dup2(kept, 1)
        os.close(kept)
        file.seek(0)
        return file.read()


def ask(port: str, path: str, authorization: str, body: object = None, method: str = "") -> str:
    """Return the body of a response."""
    connection = http.client.HTTPConnection("127.0.0.1", int(port), timeout=120)
    with contextlib.closing(connection):
        content = None if body is None else json.dumps(body)
        connection.request(method or ("POST" if content else "GET"), path, content, {"authorization": authorization})
        return connection.getresponse().read().decode()


def probe_commands(server: str, directory: str) -> Iterator[tuple[str, str]]:
    for line in SETUP:
        run(f"{line} {server}")
    for line in COMMANDS:
        yield line, run(f"{line} --output json {server}")
    for line in ("backup list", "backup verify", "backup prune --keep 1"):
        yield line, run(f"{line} --from store --output json")
    for line in ("log inspect", "log verify"):
        yield line, run(f"{line} {directory} --json")
    yield "definitions export", json.dumps(yaml.safe_load(run(f"definitions export {server}")))


def probe_routes(port: str, management: str) -> Iterator[tuple[str, str]]:
    login = {"username": "sybline", "password": os.environ["SYB_PASSWORD"]}
    basic = f"Basic {base64.b64encode(':'.join(login.values()).encode()).decode()}"
    session = ask(port, "/api/v1/login", basic, login)
    yield "POST /api/v1/login", session
    token = f"Bearer {json.loads(session)['token']}"
    for path in REST.split():
        yield f"GET /api/v1/{path}", ask(port, f"/api/v1/{path}", token)
    yield "POST /api/v1/definitions", ask(port, "/api/v1/definitions", token, {"queues": {"posted": {}}})
    ask(management, "/api/permissions/v/ann", basic, dict.fromkeys(("configure", "write", "read"), ".*"), "PUT")
    while "publish_details" not in ask(management, "/api/overview", basic):
        time.sleep(0.2)  # Rates need two samples. The caller has the deadline.
    for path in MANAGEMENT.split():
        yield f"GET /api/{path}", ask(management, f"/api/{path}", basic)
    types = (line.split()[2:] for line in ask(port, "/metrics", basic).splitlines() if line.startswith("# TYPE"))
    yield "GET /metrics", json.dumps(dict(types))


def probe(grpc: str, port: str, management: str, directory: str) -> dict[str, Any]:
    for name, text in FILES.items():
        Path(name).write_text(text)
    printed = (*probe_commands(f"--server 127.0.0.1:{grpc}", directory), *probe_routes(port, management))
    return {source: json.loads(text) for source, text in printed if text.startswith(("{", "["))}


if __name__ == "__main__":
    print(json.dumps(probe(*sys.argv[1:])))
