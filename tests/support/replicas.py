"""State machines side by side: each command goes to all of them, and they must not differ in one byte.

The first applies the command as it is, the second applies what the codec makes of it, the third restarts from an
incremental checkpoint after each command. `Replicas` also plays the leader: it numbers entries and stamps log time.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from sybline import limits
from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.delivery.publish_batch import join_rows
from sybline.replication.calls import codec
from sybline.service.header_sets import amqp_header_set
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    Ack,
    AnyCommand,
    AssignRole,
    BootstrapAdmin,
    Caller,
    CloseSession,
    ConnectionInfo,
    CreateUser,
    DeclareQueue,
    DeliveryOptions,
    Enqueue,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
    Nack,
    OpenSession,
    PasswordHash,
    PositionRange,
    RaiseVersion,
    Reject,
    Tick,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import (
    AckResult,
    AnyReply,
    Done,
    Enqueued,
    Leased,
    Reason,
    Rejected,
    SessionOpened,
)
from tests.support.checkpoints import PageStore

START_MS = 1_700_000_000_000
FOR_EVER_MS = 10**12
LEASE_MS = 300_000
PASSWORD = PasswordHash("scrypt", b"salt", 32768, 8, 1, b"digest")


def consumer_named(name: str) -> bytes:
    """Return a consumer identity that is the same in every run."""
    return name.encode().ljust(limits.MESSAGE_ID_BYTES, b".")


def token_named(name: str) -> bytes:
    """Return a token hash that is the same in every run."""
    return name.encode().ljust(32, b"#")


def ranges_of(positions: Iterable[int]) -> tuple[PositionRange, ...]:
    """Return positions as the edge sends them: sorted, disjoint, joined."""
    ranges: list[PositionRange] = []
    for position in sorted(set(positions)):
        last = ranges[-1] if ranges else None
        if last is not None and last.position + last.count == position and position % (1 << 20):
            ranges[-1] = PositionRange(last.position, last.count + 1)
        else:
            ranges.append(PositionRange(position, 1))
    return tuple(ranges)


def positions_of(reply: AnyReply) -> list[int]:
    """Return the positions that a lease command delivered, in order."""
    assert isinstance(reply, Leased), reply
    return [delivery.position + number for delivery in reply.deliveries for number in range(delivery.count)]


def batch(caller: Caller, *messages: tuple[str, bytes], key: str = "") -> Enqueue:
    """Return the command for a batch of (routing key, body)."""
    keys = tuple(dict.fromkeys(routing_key for routing_key, _ in messages))
    runs: list[EnqueueRun] = []
    for routing_key, body in messages:
        number = keys.index(routing_key)
        last = runs[-1] if runs else None
        if last is not None and (last.key_number, last.size_bytes) == (number, len(body)):
            runs[-1] = EnqueueRun(number, last.count + 1, len(body))
        else:
            runs.append(EnqueueRun(number, 1, len(body)))
    bodies = b"".join(body for _, body in messages)
    digest = repr(messages).encode()[-32:] if key else b""
    return Enqueue(caller, keys, tuple(runs), bodies, True, key, digest)


def frame(caller: Caller, *messages: tuple[str, bytes], **fields: Any) -> EnqueueFrame:
    """Return the command for a frame of a stream, as the API makes it of (routing key, body)."""
    return replace(frame_of(batch(caller, *messages)), **fields)


def header_set(headers: dict[str, Any]) -> bytes:
    """Return the set that a member stores for the headers of an AMQP message."""
    properties = join_properties({"headers": encode_table(headers)} if headers else {})
    return amqp_header_set(properties, has_copies="CC" in headers or "BCC" in headers)


def frame_of(batch: Enqueue) -> EnqueueFrame:
    """Return a frame with the messages of a batch."""
    runs, own_sizes = join_rows(batch.runs)
    return EnqueueFrame(batch.caller, batch.routing_keys, tuple(runs), batch.bodies, sizes=own_sizes)


class Replicas:
    """Three state machines that get the same log, and shorthands for a test to write that log."""

    def __init__(self, *, version: int = versions.KNOWN) -> None:
        """Start the replicas at the state version `version`."""
        self.machine = StateMachine()
        self._decoding = StateMachine()
        self._pages = PageStore()
        self._restored = self._pages.restart(StateMachine())
        self.index = 0
        self.now_ms = START_MS
        self.log: list[bytes] = []
        self._begin(version)

    def _begin(self, version: int) -> None:
        if version > versions.FIRST:
            assert self.apply(RaiseVersion(version)) == Done()
        assert self.apply(BootstrapAdmin("root", PASSWORD)) == Done()
        self.root = self.login("root", "root")

    # --- the log ---
    def apply(self, command: AnyCommand, *, origin: int = 0, sequence: int = 0, answered_below: int = 0) -> AnyReply:
        """Apply a command everywhere and return the reply, which all agree on."""
        self.index += 1
        request = codec.encode_request(origin, sequence, answered_below, command)
        payload = codec.stamp(request, self.now_ms)
        self.log.append(payload)
        meta = Meta(self.index, 1, self.now_ms, origin, sequence, answered_below)
        header = codec.decode_header(payload)
        assert (header.origin, header.now_ms) == (origin, self.now_ms)
        reply = self.machine.apply(meta, command)
        assert self._decoding.apply(meta, codec.decode_command(payload)) == reply
        assert self._restored.apply(meta, command) == reply
        self._restored = self._pages.restart(self._restored)
        self.check()
        return reply

    def check(self) -> None:
        """Raise AssertionError when the machines differ or contradict themselves."""
        data = self.machine.dump()
        assert self._decoding.dump() == data
        assert self._restored.dump() == data, "the incremental checkpoint differs; is a mark_dirty() missing?"
        assert self._restored.next_due_ms() == self.machine.next_due_ms()
        self.machine.check_invariants()
        self._restored.check_invariants()

    def tick(self, after_ms: int = 0) -> int:
        """Let time pass, then tick until nothing is due; return the number of ticks."""
        self.now_ms += after_ms
        for ticks in range(10_000):
            due_ms = self.machine.next_due_ms()
            if due_ms is None or due_ms > self.now_ms:
                return ticks
            self.apply(Tick())
        raise AssertionError("ticks without end")

    # --- users and sessions ---
    def open_session(self, username: str, name: str, *, token_ms: int = FOR_EVER_MS, resume: str = "") -> AnyReply:
        """Log in with a token and a consumer identity made from `name`; `resume` names an older token."""
        credential = self.machine.credential(username)
        assert credential is not None
        older = token_named(resume) if resume else b""
        command = OpenSession(username, credential.epoch, token_named(name), consumer_named(name), token_ms, older)
        return self.apply(command)

    def login(self, username: str, name: str, *, token_ms: int = FOR_EVER_MS, resume: str = "") -> Caller:
        """Return the caller of a login, which may resume a session."""
        reply = self.open_session(username, name, token_ms=token_ms, resume=resume)
        assert isinstance(reply, SessionOpened), reply
        return Caller(username, reply.consumer)

    def holder_of(self, name: str, user: str | None = None) -> Caller | None:
        """Return the session that the token of that name belongs to, on which all replicas agree (S-1, S-2)."""
        caller = self.machine.caller_of(token_named(name), user)
        for other in (self._decoding, self._restored):
            assert other.caller_of(token_named(name), user) == caller
        return caller

    def session(self, name: str) -> Caller:
        """Return the caller of another session of the administrator."""
        return self.login("root", name)

    def logout(self, caller: Caller) -> None:
        """End a session."""
        assert self.apply(CloseSession(caller)) == Done()

    def user(self, username: str, *roles: str) -> Caller:
        """Create a user with roles and log it in."""
        assert self.apply(CreateUser(self.root, username, PASSWORD)) == Done()
        for role in roles:
            assert self.apply(AssignRole(self.root, username, role)) == Done()
        return self.login(username, username)

    # --- queues ---
    def declare(
        self,
        name: str,
        *,
        key: str = "",
        size: int = 1_000,
        retry_limit: int = 3,
        dead_letter: bool = False,
        max_bytes: int = 0,
    ) -> AnyReply:
        """Create a queue, bound to a key of its own name unless told otherwise."""
        command = DeclareQueue(self.root, name, key or name, size, retry_limit, dead_letter, max_bytes)
        return self.apply(command)

    def publish(self, key: str, count: int = 1, *, body: bytes = b"body", by: Caller | None = None) -> list[int]:
        """Publish equal messages in one batch and return their positions."""
        reply = self.apply(batch(by or self.root, *[(key, body)] * count))
        assert isinstance(reply, Enqueued), reply
        return [reply.index * limits.BATCH_MESSAGES_MAX + number for number in range(count)]

    def fetch(
        self,
        caller: Caller,
        queue: str,
        amount: int = 1_000,
        *,
        answer_bytes: int = limits.MESSAGE_BYTES_MAX,
        lease_ms: int = LEASE_MS,
        repeated: bool = False,
    ) -> list[int]:
        """Lease messages and return their positions, in order."""
        return positions_of(self.apply(LeaseMessages(caller, queue, amount, answer_bytes, lease_ms, repeated)))

    def settle(self, caller: Caller, queue: str, positions: Sequence[int]) -> AnyReply:
        """Acknowledge."""
        return self.apply(Ack(caller, queue, ranges_of(positions), True))

    def give_back(
        self,
        caller: Caller,
        queue: str,
        positions: Sequence[int],
        *,
        others_polling: bool = False,
        delays_ms: Sequence[int] = (),
    ) -> AnyReply:
        """Return with a failed attempt. `delays_ms`: of each position; these rise then."""
        ranges = tuple(PositionRange(position, 1) for position in positions) if delays_ms else ranges_of(positions)
        return self.apply(Nack(caller, queue, ranges, True, others_polling, delays_ms=tuple(delays_ms)))

    def discard(self, caller: Caller, queue: str, positions: Sequence[int]) -> AnyReply:
        """Dead-letter at once."""
        return self.apply(Reject(caller, queue, ranges_of(positions)))

    def stats(self, name: str) -> QueueStats:
        """Return what metrics would show of a queue."""
        stats = self.machine.queue(name)
        assert stats is not None
        return stats

    def counts(self, name: str) -> tuple[int, int, int]:
        """Return (ready, leased, parked) messages of a queue."""
        stats = self.stats(name)
        return stats.ready, stats.leased, stats.parked


def check_live_bodies(machine: StateMachine) -> None:
    """Raise AssertionError unless storage would keep exactly the bodies of the messages that queues list."""
    listed = {
        machine.body_position(name, each.position)
        for name in machine.vhost(0).queue_names()
        for each in machine.peek(name, 0)
    }
    for stream in map(machine.stream, machine.stream_numbers()):
        listed |= {run.position + run.shift + at for run in stream.read(0, 1 << 30, 1 << 60) for at in range(run.count)}
    listed |= {row.position for row in machine._state.results.values_between(0, 1 << 62)}
    live = machine.live_bodies(0, (machine.applied_index + 1) * limits.BATCH_MESSAGES_MAX, 1 << 30)
    kept = {first + number for first, count in zip(live.positions, live.counts, strict=True) for number in range(count)}
    assert kept == listed, f"bodies lost: {listed - kept}; bodies leaked: {kept - listed}"


def reason_of(reply: AnyReply) -> Reason:
    """Return why a command was rejected."""
    assert isinstance(reply, Rejected), reply
    return reply.reason


def failures_of(reply: AnyReply) -> dict[int, Reason]:
    """Return the positions that could not be acked or nacked, with the reasons."""
    assert isinstance(reply, AckResult), reply
    return {failure.position + number: failure.reason for failure in reply.failed for number in range(failure.count)}


PROCESS, OTHER_PROCESS = b"process1", b"process2"
INFO = ConnectionInfo("amqp", "192.0.2.1:50412", "worker", 1)


def id_of(name: str, process: bytes = PROCESS) -> bytes:
    return name.encode().ljust(8, b".") + process


def connect(replicas: Replicas, name: str, user: str = "root", process: bytes = PROCESS) -> Caller:
    credential, consumer = replicas.machine.credential(user), id_of(name, process)
    assert credential is not None
    opened = replicas.apply(OpenSession(user, credential.epoch, consumer, consumer, FOR_EVER_MS, connection=INFO))
    assert isinstance(opened, SessionOpened), opened
    return Caller(user, consumer)


def publish(replicas: Replicas, key: str, marks: DeliveryOptions) -> int:
    reply = replicas.apply(frame(replicas.root, (key, b"body"), delivery_options=(marks,)))
    assert isinstance(reply, Enqueued)
    return reply.index * limits.BATCH_MESSAGES_MAX
