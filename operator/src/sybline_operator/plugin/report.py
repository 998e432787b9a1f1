"""Collects the archive of `kubectl sybline CLUSTER report`. It reads no Secret and no message.

Users also write secrets into specs, so free-form values are removed from every object.
"""

import io
import json
import re
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Any, Final

from sybline.cli.main import main as run_command_line
from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, HTTP_PORT, OPERATOR_LABELS, PART_OF_LABEL
from sybline_operator.plugin.kubectl import BROKER, Cluster, PluginError
from sybline_operator.plugin.tunnel import Tunnel

REDACTED: Final = "(redacted)"
_AT_ONCE: Final = 2
_LOG_FLAGS: Final = ("--tail=10000", "--limit-bytes=10000000")
_OWNED: Final = ("statefulsets", "persistentvolumeclaims", "services", "jobs", "cronjobs", "poddisruptionbudgets")
_DECLARED: Final = ("queues", "users", "vhosts", "exchanges", "bindings", "policies", "backups")
_COMMANDS: Final = (("members", "list"), ("settings", "list"), ("top",))
_FREE_FORM: Final = frozenset({"annotations", "args", "command", "httpHeaders", "parameters", "value"})
_SECRET_KEY: Final = re.compile(r"(?i)(password|pepper|secret|token)$")
_URL_LOGIN: Final = re.compile(r"(?<=://)[^/\s\"]+@")
_URL_QUERY: Final = re.compile(r"(://[^\s\"?]+\?)[^\s\"\\]+")
# The member connects to itself, so it verifies nothing. Its own certificate satisfies metrics.require_client_cert.
_METRICS: Final = f"""
import http.client, os, ssl, sys
member = http.client.HTTPConnection("127.0.0.1", {HTTP_PORT}, timeout=30)
if os.path.exists("/etc/sybline/tls/tls.crt"):
    context = ssl._create_unverified_context(certfile="/etc/sybline/tls/tls.crt", keyfile="/etc/sybline/tls/tls.key")
    member = http.client.HTTPSConnection("127.0.0.1", {HTTP_PORT}, timeout=30, context=context)
member.request("GET", "/metrics")
sys.stdout.buffer.write(member.getresponse().read())
"""
_Part = tuple[str, Callable[[], str]]  # A file's name, and what returns its text.


def write_report(cluster: Cluster, tunnel: Tunnel, file: Path | None) -> str:
    """Write the archive and return a line for the user. A part that cannot be read is listed in `errors.txt`.

    Raises:
        PluginError: the pods cannot be listed, or the file cannot be created.
    """
    folder = f"sybline-{cluster.names.cluster}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    file, errors = file or Path(f"{folder}.tar.gz"), list[str]()

    def read(part: _Part) -> tuple[str, str]:
        try:
            return part[0], part[1]()
        except PluginError as error:
            errors.append(f"{part[0]}: {error}\n")
            return part[0], ""

    with ThreadPoolExecutor(_AT_ONCE) as threads:
        texts = dict(threads.map(read, list(_list_parts(cluster))))
    for command in _COMMANDS:  # Not in threads, because they print.
        texts.update([read((f"commands/{'-'.join(command)}.txt", partial(_capture, tunnel, command)))])
    try:
        with tarfile.open(file, "x:gz") as archive:
            for name, text in {**texts, "errors.txt": "".join(sorted(errors))}.items():
                if data := _URL_QUERY.sub(rf"\1{REDACTED}", _URL_LOGIN.sub(f"{REDACTED}@", text)).encode():
                    about = tarfile.TarInfo(f"{folder}/{name}")
                    about.size, about.mtime = len(data), int(time.time())  # noqa: TID251 - the user's own clock
                    archive.addfile(about, io.BytesIO(data))
    except OSError as error:
        raise PluginError(f"cannot write {file}: {error.strerror}") from error
    return f"wrote {file}" + (f"; its errors.txt names the parts that are missing: {len(errors)}" if errors else "")


def _list_parts(cluster: Cluster) -> Iterator[_Part]:
    kubectl, name = cluster.kubectl, cluster.names.cluster
    members = kubectl.list_all("pods", cluster.selector)
    pods = [*members, *kubectl.list_all("pods", f"--selector={PART_OF_LABEL}={name}")]
    yield "resources/syblinecluster.json", partial(_dump, cluster.body)
    yield "resources/pods.json", partial(_dump, pods)
    for kind in _OWNED:
        yield f"resources/{kind}.json", partial(lambda kind: _dump(kubectl.list_all(kind, cluster.selector)), kind)
    for kind in _DECLARED:
        yield f"resources/sybline{kind}.json", partial(_read_declared, cluster, f"sybline{kind}.{GROUP}")
    yield "events.txt", partial(_read_events, cluster)
    yield "settings.yaml", lambda: "\n".join(kubectl.get("configmap", cluster.names.config_map)["data"].values())
    yield from _list_operator_parts(cluster)
    for pod in pods:
        yield from _list_pod_parts(cluster, pod)


def _capture(tunnel: Tunnel, command: Sequence[str]) -> str:
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(io.StringIO()) as errors:
        status = run_command_line(command, reach_member=tunnel.open)
    if status > 128:  # A signal has stopped it.
        raise KeyboardInterrupt
    if status:
        raise PluginError(tunnel.failure or errors.getvalue().strip())
    return output.getvalue()


def _list_pod_parts(cluster: Cluster, pod: Json) -> Iterator[_Part]:
    """Yield the logs of Sybline's own container, because a sidecar may log anything."""
    name, container = pod["metadata"]["name"], pod["metadata"]["labels"]["app.kubernetes.io/component"]
    logs = partial(cluster.kubectl.run, "logs", name, f"--container={container}", *_LOG_FLAGS)
    yield f"logs/{name}.log", logs
    if any(each["name"] == container and each["restartCount"] for each in pod["status"].get("containerStatuses", ())):
        yield f"logs/{name}.previous.log", partial(logs, "--previous")
    if container == BROKER:
        yield f"metrics/{name}.txt", partial(cluster.run_in, name, "python3", "-c", _METRICS)


def _read_declared(cluster: Cluster, kind: str) -> str:
    names, found = cluster.names, cluster.kubectl.list_all(kind)
    own = ({"name": names.cluster}, {"name": names.cluster, "namespace": names.namespace})
    return _dump([each for each in found if each["spec"]["cluster"] in own])


def _read_events(cluster: Cluster) -> str:
    own = re.compile(rf"(data-)?{re.escape(cluster.names.cluster)}(-.*)?")
    lines = (
        f"{each.get('lastTimestamp') or each.get('eventTime')} {each['type']} {about['kind']}/{about['name']} "
        f"{each['reason']}: {each.get('message', '')}\n"
        for each in cluster.kubectl.list_all("events")
        if own.fullmatch((about := each["involvedObject"]).get("name", "")) or about["kind"].startswith("Sybline")
    )
    return "".join(sorted(lines))


def _list_operator_parts(cluster: Cluster) -> Iterator[_Part]:
    selector = ",".join(f"{key}={value}" for key, value in OPERATOR_LABELS.items())
    try:
        pods = cluster.kubectl.list_all("pods", "--all-namespaces", f"--selector={selector}")
    except PluginError as error:
        yield "logs/operator", partial(_fail, error)
        return
    for pod in pods:
        about = pod["metadata"]
        logs = partial(_read_operator_log, cluster, about["name"], f"--namespace={about['namespace']}")
        yield f"logs/operator/{about['name']}.log", logs
        if any(each["restartCount"] for each in pod["status"].get("containerStatuses", ())):
            yield f"logs/operator/{about['name']}.previous.log", partial(logs, "--previous")


def _fail(error: PluginError) -> str:
    raise error


def _read_operator_log(cluster: Cluster, *arguments: str) -> str:
    """Return the operator's lines about the cluster's namespace, because it serves other teams too."""
    lines = cluster.kubectl.run("logs", *arguments, *_LOG_FLAGS).split("\n")
    return "".join(f"{line}\n" for line in lines if f'"{cluster.names.namespace}"' in line)


def _dump(found: object) -> str:
    return json.dumps(redact(found), indent=2)


def redact(found: Any, *, is_hidden: bool = False) -> Any:
    """Return a JSON value without the values of variables, arguments, foreign annotations and secret settings."""
    if isinstance(found, dict):
        if "exitCode" in found and "message" in found:  # It may be the end of a sidecar's log.
            found = {**found, "message": REDACTED}
        return {
            key: value
            if key.startswith(f"{GROUP}/") and isinstance(value, str)
            else redact(value, is_hidden=is_hidden or _is_sensitive(key, value))
            for key, value in found.items()
        }
    if isinstance(found, list):
        return [redact(each, is_hidden=is_hidden) for each in found]
    return REDACTED if is_hidden else found


def _is_sensitive(key: str, value: object) -> bool:
    return key in _FREE_FORM or (not isinstance(value, dict) and _SECRET_KEY.search(key) is not None)
