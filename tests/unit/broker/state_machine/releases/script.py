"""Scenarios of versioned rules: the shorthands in which they are written, and the logs that releases wrote of them."""

import lzma
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from unittest import mock

import msgspec
from msgspec import structs

from sybline import limits
from sybline.queue_options import QueueOptions
from sybline.replication.calls import codec
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.queue_definition import derive_options_without_policy
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.replies import Rejected, SessionOpened
from tests.support.cluster import ROOT
from tests.support.released_logs import ENTRIES, rewrite_log
from tests.support.replicas import FOR_EVER_MS, START_MS, Replicas, consumer_named, frame, header_set, token_named

LOGS = ROOT / "tests/data/rules"
PROCESS = b"process1"


class Script(Replicas):
    """Collects the commands of a scenario, and applies them to one state machine so that it can read the replies."""

    def __init__(self, version):
        self.machine, self.log, self.index, self.now_ms = StateMachine(), [], 0, START_MS
        self._begin(version)

    def apply(self, command):
        assert versions.required_state_version(command) <= self.machine.version, f"no member proposes {command} yet"
        self.index += 1
        self.log.append((Meta(self.index, 1, self.now_ms), command))
        return self.machine.apply(*self.log[-1])

    def do(self, command):
        """Apply a command that must succeed."""
        reply = self.apply(command)
        assert not isinstance(reply, Rejected), reply
        return reply

    def one_tick(self, after_ms=0):
        self.now_ms += after_ms
        self.apply(c.Tick())

    def queue(self, name, key="", *, size=100_000, attempts=3, dlq=False, max_bytes=0, by=None, **features):
        options = QueueFeatures(**features) if features else None
        self.do(c.DeclareQueue(by or self.root, name, key or name, size, attempts, dlq, max_bytes, options))

    def classic_queue(self, name, arguments=None):
        """Declare a queue as AMQP does."""
        definition = QueueRequest(type="classic", arguments=arguments or {}).to_definition(QueueOptions())
        config, features = derive_options_without_policy(definition)
        self.do(c.DeclareQueue(self.root, name, name, *structs.astuple(config), features, definition=definition))

    def configure(self, name, *, size=100_000, **features):
        self.do(c.ConfigureQueue(self.root, name, size, 3, 0, QueueFeatures(**features)))

    def send(self, key, bodies=(b"body",), *, exchange="", headers=None, by=None, **options):
        """Publish one frame, and return the reply."""
        command = frame(by or self.root, *[(key, body) for body in bodies], exchanges=(exchange,) if exchange else ())
        if options:
            command = structs.replace(command, delivery_options=(c.DeliveryOptions(**options),) * len(command.runs))
        if headers:
            command = structs.replace(command, headers=join_headers([(len(bodies), header_set(headers))]))
        return self.apply(command)

    def delayed_exchange(self, name, *queues):
        self.do(
            c.DeclareExchange(self.root, name, "direct", declaration=write_declaration({"x-delayed-type": "direct"}))
        )
        for queue in queues:
            self.do(c.AddBinding(self.root, name, queue, queue))

    def reject_all(self, queue):
        self.discard(self.root, queue, self.fetch(self.root, queue, 10_000))

    def ids(self, queue):
        """Return the ids of a queue's messages, oldest first."""
        return [each.position for each in self.machine.peek(queue, 0)]

    def role(self, user, *permissions, **flags):
        """Create a user with one role of (action, allowed names), and log it in."""
        listed = tuple(c.Permission(action, names, ()) for action, names in permissions)
        self.do(c.CreateRole(self.root, f"{user}-role", "{}", listed, **flags))
        return self.user(user, f"{user}-role")

    def connect(self, name, user="root", client=""):
        """Open the session of an AMQP connection."""
        consumer = consumer_named(name)[: limits.MESSAGE_ID_BYTES - len(PROCESS)] + PROCESS
        epoch, info = self.machine.credential(user).epoch, c.ConnectionInfo("amqp", "host:1", client, 1)
        reply = self.apply(c.OpenSession(user, epoch, token_named(name), consumer, FOR_EVER_MS, connection=info))
        return c.Caller(user, consumer) if isinstance(reply, SessionOpened) else reply


class ReplicatedScript(Script):
    """The same shorthands for today's rules, with all the checks of `Replicas`."""

    __init__, apply = Replicas.__init__, Replicas.apply


@dataclass(frozen=True)
class Scenario:
    rule: str
    steps: Callable[[Script], None]
    version: int  # The state version at which it begins.
    is_upgrade: bool
    lowered: dict[str, int]  # Both programs get these `sybline.limits`, where the real ones need a huge log.
    new_limits: dict[str, int]  # Only this program gets these, because they came with the rule.

    @property
    def name(self) -> str:
        return self.steps.__name__

    @property
    def writer_version(self) -> int:
        """Return the state version of the release that writes its log."""
        return self.version + self.is_upgrade

    @property
    def path(self) -> Path:
        return LOGS / f"{self.name}.xz"

    @property
    def is_long(self) -> bool:
        return self.path.exists() and self.path.stat().st_size > 1_200

    def lowering_limits(self):
        return mock.patch.dict(vars(limits), self.lowered | self.new_limits)

    def run(self):
        """Run the steps with this program, and return their log."""
        script = Script(self.version)
        with self.lowering_limits():
            self.steps(script)
        return script.log

    def write_with_release(self, commit: str) -> bytes:
        """Return the log as its release writes it."""
        log = self.run()
        states = compared_entries(len(log))
        entries = msgspec.msgpack.decode(rewrite_log(commit, log, states=states, lowered=self.lowered))
        # Digests do not compress, so the entries that only fill a table have none.
        kept = [(meta, data, digest * (at in states)) for at, (meta, data, digest) in enumerate(entries, start=1)]
        return msgspec.msgpack.encode(kept)

    def is_pinned(self) -> bool:
        """Return whether the stored log has exactly the commands and times of the steps."""
        stored = msgspec.msgpack.decode(self.released_log(), type=ENTRIES) if self.path.exists() else []
        return [(meta, codec.decode_command(payload)) for meta, payload, _ in stored] == self.run()

    def released_log(self) -> bytes:
        assert self.path.exists(), f"write the log of {self.name}: make rule-logs"
        return lzma.decompress(self.path.read_bytes())


def compared_entries(length: int) -> range:
    """Return the indexes after which replies and states are compared: all of a short log, or the last of a long one."""
    return range(1 if length <= 100 else length - 2, length + 1)


_SCENARIOS: list[Scenario] = []


def before(rule: str, *, version: int = 0, new_limits: dict[str, int] | None = None, **lowered: int):
    """Register a scenario of what the release before a rule does, or an earlier one with this state version."""
    version = version or getattr(versions, rule) - 1
    return lambda steps: _SCENARIOS.append(Scenario(rule, steps, version, False, lowered, new_limits or {}))


def upgrading_to(rule: str):
    """Register a scenario in which the release that brought a rule migrates the state to it."""
    return lambda steps: _SCENARIOS.append(Scenario(rule, steps, getattr(versions, rule) - 1, True, {}, {}))


def load_scenarios() -> list[Scenario]:
    for path in sorted(Path(__file__).parent.glob("release_*.py")):
        import_module(f"tests.unit.broker.state_machine.releases.{path.stem}")
    return _SCENARIOS
