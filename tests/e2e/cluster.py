"""`python -m tests.e2e.cluster`: finds or starts a Kubernetes for the tests, with the images of this tree on its nodes.

In this order: the one that SYBLINE_E2E_KUBECONFIG names, whose owner brings the images; kind; the one that the scripts
in SYBLINE_E2E_CLUSTER_SCRIPTS make of this machine. KUBECONFIG is never used. A cluster that was started here is ended
here, unless it is to be kept.
"""

import argparse
import errno
import json
import os
import shutil
import signal
import socket
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import Final, Protocol

from charts.generate import VERSION
from tests.e2e import kind
from tests.e2e.chosen import VARIABLE, is_chosen, use_chosen_cluster
from tests.e2e.images import EXTRAS, ROOT, Images, base_pythons, build, build_extra, wanted_images
from tests.e2e.kube import Failed, Json, run
from tests.e2e.processes import follow, stream

SCRIPTS: Final = "SYBLINE_E2E_CLUSTER_SCRIPTS"
STATE: Final = ROOT / "build" / "e2e"
START_S: Final = 600.0
COLD_START_S: Final = 2_700.0  # Kubernetes itself is fetched or built
LOAD_S: Final = 600.0
# What nodes stored is deleted: after many clusters, on a slow disk, that takes minutes.
STOP_S: Final = 900.0
PROBE_S: Final = 15.0
NOTHING_STATUS: Final = 2
NOTHING: Final = f"""\
there is no Kubernetes to test on. Either:
  * let the tests create a kind cluster; this machine lacks: {{lacking}}
  * or set {VARIABLE} to the kubeconfig of a cluster that the tests may change, and whose nodes have the
    images of `make image operator-image`, or those in SYBLINE_E2E_IMAGE and SYBLINE_E2E_OPERATOR_IMAGE"""
CLIENTS: Final = ("kubectl", "helm")


@dataclass(frozen=True, slots=True)
class Environment:
    """The environment of a test run."""

    kubeconfig: str
    images: Images
    programs: str = ""  # a directory with kubectl and helm; "": they are in PATH
    audit_log: str = ""  # of the API server, if it can be read
    may_enforce_policies: bool = True  # False if it is known to ignore NetworkPolicies

    @property
    def variables(self) -> dict[str, str]:
        """Return it as variables."""
        path = os.environ.get("PATH", "")
        return {
            VARIABLE: self.kubeconfig,
            "KUBECONFIG": self.kubeconfig,
            "PATH": f"{self.programs}:{path}" if self.programs else path,
            "SYBLINE_E2E_IMAGE": self.images.broker,
            "SYBLINE_E2E_OPERATOR_IMAGE": self.images.operator,
            "SYBLINE_E2E_AUDIT_LOG": self.audit_log,
            "SYBLINE_E2E_NETWORK_POLICIES": "1" if self.may_enforce_policies else "",
        }


class Source(Protocol):
    """A way to get a cluster."""

    text: str

    def up(self) -> Environment:
        """Start it if necessary, and load the images."""
        ...

    def add_image(self, extra: str) -> None:
        """Build and load one of EXTRAS, after `up`."""
        ...

    def save_logs(self) -> None:
        """Keep what explains a failed run, before `down` deletes it."""
        ...

    def down(self) -> None:
        """End what `up` started, and nothing else."""
        ...


class Given:
    """The cluster that SYBLINE_E2E_KUBECONFIG names."""

    text = f"the cluster that {VARIABLE} names"

    def up(self) -> Environment:
        """Use it as it is."""
        if lacking := _lacking(CLIENTS):
            raise Failed(f"not in PATH: {', '.join(lacking)}")
        print(f"e2e: using the context {use_chosen_cluster()}", flush=True)
        run(["kubectl", "get", "--raw", "/version"], deadline_s=PROBE_S)
        images = Images(
            os.environ.get("SYBLINE_E2E_IMAGE", f"sybline:{VERSION}"),
            os.environ.get("SYBLINE_E2E_OPERATOR_IMAGE", f"sybline-operator:{VERSION}"),
        )
        return Environment(os.environ["KUBECONFIG"], images, audit_log=os.environ.get("SYBLINE_E2E_AUDIT_LOG", ""))

    def add_image(self, extra: str) -> None:
        """Only name it, because the cluster's owner brings the images."""
        print(f"e2e: the nodes also need the image {EXTRAS[extra]}", flush=True)

    def save_logs(self) -> None:
        """Do nothing, because the cluster keeps them."""

    def down(self) -> None:
        """Do nothing, because it was not started here."""


class Kind:
    """The tests' own kind cluster; SYBLINE_E2E_NODE_IMAGE chooses the version of Kubernetes."""

    text = f"the kind cluster {kind.NAME}"

    def __init__(self) -> None:
        self._kubeconfig = STATE / "kind-kubeconfig"
        # Without --kubeconfig, kind would edit the user's.
        self._where = ["--name", kind.NAME, "--kubeconfig", str(self._kubeconfig)]

    def up(self) -> Environment:
        """Create the cluster, unless an earlier run of this tree has kept it."""
        node_image = os.environ.get("SYBLINE_E2E_NODE_IMAGE", "")
        is_kept = kind.NAME in run(["kind", "get", "clusters"]).split()
        if is_kept:
            self._check_kept(node_image)
        else:
            self._check_machine()
        images = wanted_images()
        build(images)
        if not is_kept:
            _remember("kind")
            config = ["--config", str(kind.write_config(STATE)), "--wait", "180s"]
            image = ["--image", node_image] if node_image else []
            stream(["kind", "create", "cluster", *self._where, *config, *image], deadline_s=START_S)
        load = ["kind", "load", "docker-image", "--name", kind.NAME, *images.both, *images.released]
        stream(load, deadline_s=LOAD_S)
        return Environment(str(self._kubeconfig), images, audit_log=str(STATE / "audit" / kind.AUDIT_LOG))

    def add_image(self, extra: str) -> None:
        """Build it, and load it into the nodes."""
        stream(["kind", "load", "docker-image", "--name", kind.NAME, build_extra(extra)], deadline_s=LOAD_S)

    def _check_kept(self, node_image: str) -> None:
        if "kind" not in _remembered():
            raise Failed(
                f"the kind cluster {kind.NAME} was not created from this directory, and another run may be using it; "
                f"if none is, run `kind delete cluster --name {kind.NAME}`"
            )
        running = run(["docker", "inspect", "--format", "{{.Config.Image}}", f"{kind.NAME}-control-plane"]).strip()
        if node_image not in ("", running):
            raise Failed(f"the kept cluster runs {running}, not {node_image}: run `make test SUITE=e2e-down` first")

    def _check_machine(self) -> None:
        if busy := kind.busy_ports():
            raise Failed(f"the cluster maps its node ports to {kind.LOOPBACK}, where these are in use: {busy}")
        if low := kind.low_inotify_limits():
            print(f'e2e: if pods fail with "too many open files", run `sudo sysctl {" ".join(low)}`', file=sys.stderr)

    def save_logs(self) -> None:
        """Export the logs of nodes and pods, which are deleted with the cluster."""
        stream(["kind", "export", "logs", "--name", kind.NAME, str(STATE / "logs")], deadline_s=LOAD_S)

    def down(self) -> None:
        """Delete the cluster if it was made here."""
        if "kind" in _remembered():
            stream(["kind", "delete", "cluster", *self._where], deadline_s=STOP_S)
            _forget("kind")


class Local:
    """The cluster without a container engine that the scripts make of this machine; needs root."""

    def __init__(self) -> None:
        self.text = os.environ.get(SCRIPTS, "")

    def prepare(self) -> None:
        """Build Kubernetes and the archive of the images, which `up` would otherwise do. Nothing keeps running.

        The engine works in memory: on a slow disk, writing and deleting its many small files takes minutes.
        """
        self._build_kubernetes()
        images = wanted_images()
        if _archive(images).exists() or _is_listening(_state("engine") / "engine" / "docker.sock"):
            return
        with _in_memory() as memory:
            # The scripts inherit these variables.
            os.environ.update(TMPDIR=str(memory), SYBLINE_ENGINE_STATE=str(memory / "state"))
            try:
                self._save(images, deadline_s=COLD_START_S)
            finally:
                self._stop_engine()

    def _build_kubernetes(self) -> None:
        if self._is_cold():
            print(
                "e2e: Kubernetes is built first: 4 minutes on two cores with micromamba, otherwise 20, once", flush=True
            )
            stream([script("build")], deadline_s=COLD_START_S)

    def up(self) -> Environment:
        """Start it, and the engine that builds the images, unless they run."""
        self._build_kubernetes()
        kubeconfig = _last_line(self.start())
        programs = _last_line(stream([script("build")], deadline_s=START_S))
        # For the commands here; the test run gets its own copy.
        os.environ.update(KUBECONFIG=kubeconfig, PATH=f"{programs}:{os.environ['PATH']}")
        images = wanted_images()
        if not _are_on_all_nodes(images):
            self._bring(images)
        audit_log = Path(kubeconfig).parent / "cp" / "log" / "audit.log"
        return Environment(kubeconfig, images, programs, str(audit_log), may_enforce_policies=False)

    def start(self) -> str:
        """Return the output of `up`. If it fails, it is repeated from the beginning, unless the cluster existed before.

        containerd 1.6 sometimes deletes an image that is imported just after its start ("blob not found").
        """
        start = [script("up")]
        if (_state("cluster") / "kubeconfig").exists():  # Someone else started it, so it is never stopped here.
            return stream(start, deadline_s=START_S)
        _remember("cluster")
        try:
            return stream(start, deadline_s=START_S)
        except Failed as error:
            print(f"e2e: {error}; once more, from nothing", file=sys.stderr, flush=True)
        stream([script("down")], deadline_s=STOP_S)
        return stream(start, deadline_s=START_S)

    def _bring(self, images: Images) -> None:
        if not _archive(images).exists():
            self._save(images, deadline_s=START_S)
        stream([script("load-image"), str(_archive(images))], deadline_s=LOAD_S)

    def add_image(self, extra: str) -> None:
        """Build it, and load it into the nodes."""
        self._build(wanted_images(), extra, deadline_s=START_S)
        with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
            stream(["docker", "save", "-o", archive.name, build_extra(extra, network="host")], deadline_s=LOAD_S)
            stream([script("load-image"), archive.name], deadline_s=LOAD_S)

    def _build(self, images: Images, *extras: str, deadline_s: float) -> None:
        for version in sorted(base_pythons(*extras)):  # The engine has no registry, and loads them at its start.
            stream([script("base-image"), version], deadline_s=deadline_s)
        if not _is_listening(_state("engine") / "engine" / "docker.sock"):
            _remember("engine")
        engine = [script("engine"), "start"]
        os.environ["DOCKER_HOST"] = _last_line(stream(engine, deadline_s=deadline_s))
        build(images, network="host")

    def _save(self, images: Images, *, deadline_s: float) -> None:
        """Build the images into their archive, which replaces those of other trees."""
        self._build(images, deadline_s=deadline_s)
        archive = _archive(images)
        if archive.parent.exists():
            shutil.rmtree(archive.parent)
        archive.parent.mkdir(parents=True)
        partial = archive.with_suffix(".partial")
        stream(["docker", "save", "-o", str(partial), *images.both, *images.released], deadline_s=LOAD_S)
        partial.rename(archive)

    def _stop_engine(self) -> None:
        if "engine" in _remembered():
            stream([script("engine"), "stop"], deadline_s=STOP_S)
            _forget("engine")

    def down(self) -> None:
        """End the cluster if it was started here. Its programs stay in its cache."""
        self._stop_engine()
        if "cluster" in _remembered():
            stream([script("down")], deadline_s=STOP_S)
            _forget("cluster")

    def save_logs(self) -> None:
        """Do nothing, because a failed run has printed the logs of its pods."""

    def _is_cold(self) -> bool:
        return _programs() is None


def find() -> Source | None:
    """Return the first way to a cluster that works; None: there is none."""
    if is_chosen():
        return Given()
    if not _lacking_for_kind():
        return Kind()
    if os.environ.get(SCRIPTS):
        script("up")
        return Local()
    return None


def script(name: str) -> str:
    """Return the path of one of the cluster's scripts, or raise Failed."""
    folder = os.environ.get(SCRIPTS, "")
    if not (folder and (ROOT / folder / name).exists()):
        raise Failed(f"{SCRIPTS} is {folder!r}, but must name a folder with the script `{name}`")
    return str(ROOT / folder / name)


def _archive(images: Images) -> Path:
    return STATE / "images" / f"{images.broker.partition(':')[2]}.tar"


@contextmanager
def _in_memory() -> Iterator[Path]:
    """Yield a directory in a tmpfs that can take a quarter of the machine's memory."""
    with tempfile.TemporaryDirectory(prefix="sybline-e2e-") as directory:
        run(["mount", "-t", "tmpfs", "-o", "size=25%,nr_inodes=0", "tmpfs", directory], deadline_s=PROBE_S)
        try:
            yield Path(directory)
        finally:
            run(["umount", "--lazy", directory], deadline_s=STOP_S)


def _lacking(programs: Iterable[str]) -> list[str]:
    return [program for program in programs if shutil.which(program) is None]


def _lacking_for_kind() -> list[str]:
    """Return what this machine lacks to run the tests on kind."""
    lacking = _lacking(("docker", "kind", *CLIENTS))
    only_builds = str(_state("engine")) in os.environ.get("DOCKER_HOST", "")  # the scripts' engine
    if "docker" not in lacking and (only_builds or not _succeeds(["docker", "info"])):
        lacking.append("a Docker engine that runs containers")
    return lacking


def _is_listening(path: Path) -> bool:
    """Return whether a program has this socket open. Unlike a request, this does not time out on a busy machine."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(PROBE_S)
        return probe.connect_ex(str(path)) not in (errno.ENOENT, errno.ECONNREFUSED)


def _succeeds(command: list[str]) -> bool:
    try:
        run(command, deadline_s=PROBE_S)
    except Failed:
        return False
    return True


def _state(part: str) -> Path:
    """Return where a part of the scripts' cluster keeps what it runs with."""
    chosen = os.environ.get(f"SYBLINE_{part.upper()}_STATE")
    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
    return Path(chosen) if chosen else base / f"sybline-{part}"


def _programs() -> Path | None:
    """Return where the programs of the scripts' cluster are; None: they are not built yet."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "sybline-cluster"
    built = [found.parent for found in sorted(cache.glob("v*/tools.made-from"))]
    built = [version / "bin" for version in built if (version / "kubernetes.made-from").exists()]
    return built[-1] if built else None


def _are_on_all_nodes(images: Images) -> bool:
    """Return whether every node has each image, under both of its names."""
    nodes: list[Json] = json.loads(run(["kubectl", "get", "nodes", "-o", "json"]))["items"]
    wanted = [
        {f"docker.io/library/{image}", f"docker.io/library/{released}"}
        for image, released in zip(images.both, images.released, strict=True)
    ]
    return all(
        any(names <= set(found["names"] or ()) for found in node["status"].get("images", []))
        for node in nodes
        for names in wanted
    )


# --- a record of started clusters, for `down` in another process ---
def _remembered() -> set[str]:
    file = STATE / "started"
    return set(file.read_text().split()) if file.exists() else set()


def _remember(part: str) -> None:
    STATE.mkdir(parents=True, exist_ok=True)
    (STATE / "started").write_text(" ".join(sorted(_remembered() | {part})))


def _forget(part: str) -> None:
    (STATE / "started").write_text(" ".join(sorted(_remembered() - {part})))


def _last_line(text: str) -> str:
    return text.strip().splitlines()[-1]


def _run(source: Source, arguments: argparse.Namespace) -> int:
    try:
        environment = source.up()
        for extra in arguments.extra_image:
            source.add_image(extra)
        print(f"e2e: on {source.text}, {environment.images.broker}", flush=True)
        status = follow(arguments.command, deadline_s=arguments.limit_s, environment=environment.variables)
        if status:
            source.save_logs()
        return status
    finally:
        if not arguments.keep:
            source.down()


def end_all() -> None:
    """End all clusters that earlier runs left.

    Raises:
        Failed: one does not end.
    """
    for source in (Kind(), Local()):
        source.down()


def main() -> int:
    """Run the command line. The exit status is 2 if there is no way to get a cluster."""
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.cluster", allow_abbrev=False)
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("find", help="say which cluster it would be")
    actions.add_parser("prepare", help=f"build ahead what `run` needs with {SCRIPTS}")
    actions.add_parser("down", help="end what an earlier run left")
    command = actions.add_parser("run", help="run a command with a cluster, and end what was started")
    command.add_argument("--keep", action="store_true", help="leave it running, for `down`")
    command.add_argument("--limit-s", type=float, default=7_200.0, help="of the command")
    command.add_argument("--extra-image", choices=EXTRAS, action="append", default=[], help="also build and load it")
    command.add_argument("command", nargs="+")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, _end)
    try:
        if arguments.action == "down":
            end_all()
            return 0
        if os.environ.get("KUBECONFIG") and not is_chosen():
            print(f"e2e: KUBECONFIG is ignored; {VARIABLE} chooses an existing cluster", file=sys.stderr)
        source = find()
        if source is None:
            print(f"e2e: {NOTHING.format(lacking=', '.join(_lacking_for_kind()))}", file=sys.stderr)
            return NOTHING_STATUS
        if arguments.action == "run":
            return _run(source, arguments)
        if arguments.action == "prepare" and isinstance(source, Local):
            source.prepare()
        print(source.text)
    except Failed as error:
        print(f"e2e: {error}", file=sys.stderr)
        return 1
    return 0


def _end(number: int, _: FrameType | None) -> None:
    raise SystemExit(128 + number)


if __name__ == "__main__":
    sys.exit(main())
