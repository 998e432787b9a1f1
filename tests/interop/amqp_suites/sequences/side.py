"""The clients of one sequence on one broker: they send its steps, and describe what comes back."""

import contextlib
import socket
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.interop.amqp_suites.differential import frames
from tests.interop.amqp_suites.differential.client import EVENTS, MISSING, REPLY_S, Channel, Connection, Probe, Received
from tests.interop.amqp_suites.sequences.endpoint import Endpoint
from tests.interop.amqp_suites.sequences.steps import (
    CHANNELS,
    CLOSE,
    GENERATED,
    Call,
    Disconnect,
    Login,
    Publish,
    SetPolicy,
)

# What a step has caused. Lines are ordered within a stream, such as a channel's replies or a consumer's deliveries.
# AMQP promises no order between streams.
Observation = dict[str, list[str]]
_ENDS = ("channel.close", "channel.closeok", "connection.close", "end of stream")
_SYNCHRONOUS = (
    *(f"{kind}.{verb}" for kind in ("queue", "exchange") for verb in ("declare", "bind", "unbind")),
    *("confirm.select", "tx.select", "tx.rollback", "basic.get"),
)
_WITHOUT_REPLY = ("basic.ack", "basic.nack", "basic.reject")


class Unacked(NamedTuple):
    tag: int
    queue: str


@dataclass
class ChannelState:
    """What a client knows of its open channel."""

    consumers: dict[str, dict[str, Any]] = field(default_factory=dict)  # The fields of basic.consume, by tag.
    unacked: list[Unacked] = field(default_factory=list)  # In an order that is the same for both brokers.
    uncommitted: list[Unacked] = field(default_factory=list)
    modes: set[str] = field(default_factory=set)  # Of "confirm.select", "tx.select" and "shared prefetch".
    last_queue: str = ""


class Side:
    """The connections to one broker."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._policies: set[tuple[str, str]] = set()
        self._probe = probe = Probe(endpoint.url)
        self._inspector = probe.channel()
        self._inspectors = {each: probe.channel(product=each) for each in dict.fromkeys(CHANNELS.values())}
        self._channels = {name: probe.channel(self._inspectors[each]) for name, each in CHANNELS.items()}
        self.states = {name: ChannelState() for name in CHANNELS}
        self.queues: dict[str, Call] = {}  # Those that may exist, with their first declaration.
        self.ready: dict[str, int] = {}  # Their messages after the last step.
        self._declared: set[tuple[str, str]] = set()
        self._generated: dict[str, str] = {}  # The names that the broker has chosen, by their aliases.
        self._call: Call | None = None
        self._has_published = False
        self._received: dict[str, list[Received]] = defaultdict(list)
        self._counts: dict[str, Received] = {}
        self._lingering: socket.socket | None = None

    def __enter__(self) -> "Side":
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._clean_up()
        finally:
            for connection in self._probe.connections:
                connection.drop()

    # --- sending ---
    def send(self, step: Call | Publish | Disconnect | Login | SetPolicy, number: int) -> None:
        """Send a step, and wait until the broker has handled it. Its messages have `number` in their bodies."""
        if isinstance(step, Login):
            self._log_in(step)
            return
        if isinstance(step, SetPolicy):
            self._set_policy(step)
            return
        channel = self._channels[step.channel]
        channel.ensure_open()
        if isinstance(step, Disconnect):
            self._disconnect(channel, step.how)
            return
        if isinstance(step, Publish):
            messages = b"".join(self._encode_message(channel, step, f"{number}.{each}") for each in range(step.count))
            self._send_call(channel, messages, step.then and Call(step.channel, *step.then))
        else:
            self._send_call(channel, b"", step)

    def _send_call(self, channel: Channel, messages: bytes, call: Call | None) -> None:
        self._call, self._has_published = call, bool(messages)
        if call is not None and call.method.startswith("connection."):
            channel = channel.connection.control
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # The reason is still to be read.
            channel.connection.write(messages + (self._encode(channel, call.method, call.fields) if call else b""))
        if call is None or call.method in _WITHOUT_REPLY:
            self._flush([channel])
        elif call.fields.get("nowait"):
            self._flush([channel])
            if self._is_open(channel):
                self._learn_names(Received(f"{call.method}ok", call.fields))
        else:
            self._wait(channel, lambda: any(each.name not in EVENTS for each in channel.inbox))
            if not channel.number and channel.inbox:
                self._received[call.channel].append(channel.inbox.pop())

    def _encode(self, channel: Channel, method: str, fields: dict[str, Any]) -> bytes:
        if method in ("queue.declare", "exchange.declare") and not fields.get("passive"):
            kind = method.removesuffix(".declare")
            self._declared.add((kind, fields[kind]))
        real = {name: self._generated.get(each, each) if type(each) is str else each for name, each in fields.items()}
        return frames.frame(frames.METHOD, channel.number, frames.encode_method(method, real))

    def _encode_message(self, channel: Channel, step: Publish, label: str) -> bytes:
        properties = step.properties
        if step.header_bytes:
            properties = properties | {"headers": {"trace": "t" * step.header_bytes}}
        fields = {"exchange": step.exchange, "routing_key": step.key, "mandatory": step.mandatory}
        body = label.encode().ljust(step.body_bytes)[: step.body_bytes]
        content = channel.encode_content(body, frames.encode_properties(properties))
        return self._encode(channel, "basic.publish", fields) + content

    def _log_in(self, step: Login) -> None:
        connection = Connection(self._probe, **step.options)
        try:
            self._received["login"].append(connection.open())
        except BrokenPipeError, ConnectionResetError:
            self._received["login"].append(Received("end of stream"))
        finally:
            connection.drop()

    def _set_policy(self, step: SetPolicy) -> None:
        """The priority follows from the name, because RabbitMQ chooses any of two equal ones."""
        policy = "operator-policies" if step.is_operator else "policies", step.name
        self._policies.add(policy)
        if step.definition is None:
            status = self._endpoint.request("DELETE", *policy)
        else:
            body = {"pattern": step.pattern, "definition": step.definition, "apply-to": step.apply_to}
            status = self._endpoint.request("PUT", *policy, body | {"priority": ord(step.name)})
        self._received["http"].append(Received("status", {"code": status}))

    def _disconnect(self, channel: Channel, how: str) -> None:
        connection = channel.connection
        assert connection.socket is not None
        if how == "close":
            connection.control.write("connection.close", CLOSE)
            channel.inbox.append(connection.control.reply())
            if connection.socket is not None:
                self._lingering = connection.socket.dup()
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    connection.write(frames.frame(frames.HEARTBEAT, 0, b""))
            connection.drop()
            return
        if how == "drop":
            connection.socket.shutdown(socket.SHUT_WR)  # The broker's own close then shows that it has noticed.
        else:
            connection.write(frames.frame(9 if how == "unknown frame" else frames.BODY, channel.number, b"?"))
        self._wait(channel, lambda: False)

    def _is_open(self, channel: Channel) -> bool:
        return channel.connection.channels.get(channel.number) is channel

    def _wait(self, channel: Channel, condition: Callable[[], bool]) -> None:
        """Wait until the condition is true, or the channel is closed."""
        with contextlib.suppress(BrokenPipeError):  # of a close-ok
            if not channel.connection.wait(lambda: condition() or not self._is_open(channel), REPLY_S):
                channel.inbox.append(Received(MISSING))

    def _flush(self, channels: list[Channel]) -> None:
        """Return once the broker has handled all that was sent on the channels."""
        channels = list(filter(self._is_open, channels))
        for channel in channels:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                channel.write("channel.flow", {"active": True})
        for channel in channels:
            done = Received("channel.flowok", {"active": True})
            self._wait(channel, lambda: done in channel.inbox)  # noqa: B023 - it is called at once
            if done in channel.inbox:
                channel.inbox.remove(done)

    # --- observing ---
    def observe(self) -> Observation:
        """Ask each queue and each consumer's channel for a reply, and return all that has come since the step."""
        self._collect()
        self._counts = self._count_all()
        self._flush([self._channels[name] for name, state in self.states.items() if state.consumers])
        self._collect()
        streams: Observation = defaultdict(list)
        for channel, frames_of_channel in self._received.items():
            for each in frames_of_channel:
                streams[f"{channel} {self._stream_of(each)}"].append(self._describe(each))
            if tags := sorted(each.fields["delivery_tag"] for each in frames_of_channel if _is_delivery(each)):
                streams[f"{channel} delivery tags"] = [str(tags)]
            if any(each.name in _ENDS for each in frames_of_channel):  # RabbitMQ's close overtakes its confirms.
                streams.pop(f"{channel} confirms", None)
            elif f"{channel} confirms" in streams:
                streams[f"{channel} confirms"].sort()
        for channel, frames_of_channel in self._received.items():
            # RabbitMQ closes the channels of a connection one by one, so one may get what another has requeued.
            if any(each.name == "connection.close" for each in frames_of_channel):
                for each in filter(_is_delivery, frames_of_channel):
                    if each.fields["redelivered"]:
                        streams.pop(f"{channel} {self._stream_of(each)}", None)
                        streams.pop(f"{channel} delivery tags", None)
        streams |= {f"queue {name!r}": [self._describe(reply)] for name, reply in self._counts.items()}
        if self._lingering is not None:
            streams["socket after close-ok"] = ["closed by the broker" if _has_ended(self._lingering) else "open"]
        return dict(streams)

    def is_step_complete(self) -> bool:
        """Return whether the step was a method that has succeeded, and leaves no work behind its reply."""
        call = self._call
        return call is not None and call.method in _SYNCHRONOUS and not self._has_published and not self.reply_texts()

    def reply_texts(self) -> list[str]:
        """Return the texts of the step's errors, which are not compared."""
        self._collect()
        received = (each for channel in self._received.values() for each in channel)
        return [each.fields["reply_text"] for each in received if each.name.endswith(".close")]

    def forget_why_closed(self, channel: str) -> None:
        """Keep of a channel's frames only that it has closed."""
        self._collect()
        self._received[channel] = [Received("channel.closeok")]

    def _collect(self) -> None:
        for name, channel in self._channels.items():
            channel.connection.wait(lambda: False, 0)
            while channel.inbox:
                self._received[name].append(each := channel.inbox.popleft())
                self._learn_names(each)

    def _learn_names(self, received: Received) -> None:
        call = self._call
        if received.name == "basic.consumeok" and call is not None and not call.fields.get("consumer_tag"):
            self._generated[f"<tag {len(self._generated)}>"] = received.fields["consumer_tag"]
        if received.name == "queue.declareok" and call is not None and not call.fields.get("passive"):
            name = received.fields["queue"].replace("\n", "").replace("\r", "")  # as RabbitMQ does
            if not call.fields["queue"]:
                self._generated[f"<queue {len(self._generated)}>"] = self._generated[GENERATED] = name
            self._declared.add(("queue", name))
            self.queues.setdefault(self._alias(name), call)

    def _count_all(self) -> dict[str, Received]:
        """Declare the queues passively, in one write for each connection. After an error, the rest is asked again."""
        counts: dict[str, Received] = {}
        while missing := [each for each in self.queues if each not in counts]:
            inspector = self._inspector_of(missing[0])
            inspector.ensure_open()
            names = [each for each in missing if self._inspector_of(each) is inspector]
            asked = (self._encode(inspector, "queue.declare", {"queue": each, "passive": True}) for each in names)
            inspector.connection.write(b"".join(asked))
            for name in names:
                counts[name] = inspector.reply()
                if counts[name].name != "queue.declareok":
                    break
        return counts

    def _inspector_of(self, queue: str) -> Channel:
        declaration = self.queues[queue]
        owner = self._inspectors[CHANNELS[declaration.channel]]
        return owner if declaration.fields.get("exclusive") and owner.connection.socket else self._inspector

    def _alias(self, text: str) -> str:
        for alias, name in self._generated.items():
            if alias != GENERATED:
                text = text.replace(name, alias)
        return text

    def _stream_of(self, received: Received) -> str:
        if "consumer_tag" in received.fields:
            return f"consumer {self._alias(received.fields['consumer_tag'])!r}"
        return {"basic.ack": "confirms", "basic.nack": "confirms", "basic.return": "returns"}.get(
            received.name, "replies"
        )

    def _describe(self, received: Received) -> str:
        hidden = ("consumer_tag", "delivery_tag") if _is_delivery(received) else ()
        fields = {name: value for name, value in received.fields.items() if name not in hidden}
        return self._alias(self._probe.describe(Received(received.name, fields, received.properties, received.body)))

    # --- after both brokers have agreed ---
    def accept(self) -> None:
        """Update what the clients know, and forget the step."""
        call = self._call
        if call is not None and self._is_open(self._channels[call.channel]):
            self._note_call(call, self.states[call.channel])
        for name, channel in self._channels.items():
            state = self.states[name]
            for each in sorted(self._received[name], key=self._stream_of):
                self._note_event(each, state)
            if not self._is_open(channel):
                self.states[name] = ChannelState()
        for name, reply in self._counts.items():
            self.ready[name] = reply.fields.get("message_count", 0)
            if reply.fields.get("reply_code") == 404:
                del self.queues[name]
        self._forget_step()

    def _forget_step(self) -> None:
        if self._lingering is not None:
            self._lingering.close()
        self._call, self._counts, self._lingering = None, {}, None
        self._received.clear()

    def queue_of(self, call: Call) -> str:
        """Return the alias of the queue that a method names."""
        name = call.fields["queue"] or self.states[call.channel].last_queue
        return self._alias(self._generated.get(name, name))

    def _note_call(self, call: Call, state: ChannelState) -> None:
        reply = next((each for each in self._received[call.channel] if each.name == f"{call.method}ok"), None)
        match call.method:
            case "queue.declare":
                state.last_queue = self._alias(reply.fields["queue"]) if reply else call.fields["queue"]
            case "basic.consume":
                tag = self._alias(reply.fields["consumer_tag"]) if reply else call.fields["consumer_tag"]
                state.consumers[tag] = call.fields | {"queue": self.queue_of(call)}
            case "confirm.select" | "tx.select":
                state.modes.add(call.method)
            case "basic.qos" if call.fields.get("global_"):
                state.modes.add("shared prefetch")
            case "basic.recover":
                state.unacked.clear()
            case "tx.commit":
                state.uncommitted.clear()
            case "tx.rollback":
                state.unacked += state.uncommitted
                state.uncommitted.clear()
            case method if method in _WITHOUT_REPLY:
                settled = covered(state.unacked, call.fields["delivery_tag"], call.fields.get("multiple", False))
                state.uncommitted += [state.unacked[each] for each in settled if "tx.select" in state.modes]
                state.unacked = [each for at, each in enumerate(state.unacked) if at not in settled]

    def _note_event(self, received: Received, state: ChannelState) -> None:
        tag = self._alias(received.fields.get("consumer_tag", ""))
        if received.name in ("basic.cancel", "basic.cancelok"):
            state.consumers.pop(tag, None)
        elif received.name == "basic.deliver" and not state.consumers.get(tag, {"no_ack": True})["no_ack"]:
            state.unacked.append(Unacked(received.fields["delivery_tag"], state.consumers[tag]["queue"]))
        elif received.name == "basic.getok" and self._call is not None and not self._call.fields.get("no_ack"):
            state.unacked.append(Unacked(received.fields["delivery_tag"], self.queue_of(self._call)))

    def _clean_up(self) -> None:
        """Close the connections and delete all that was declared, so that the next sequence finds nothing."""
        self._forget_step()
        for each in self._inspectors.values():
            if each.connection.socket is not None:
                with contextlib.suppress(OSError):
                    each.connection.close()
        for policy in self._policies:
            self._endpoint.request("DELETE", *policy)
        end_s = time.monotonic() + REPLY_S
        for kind, name in sorted(self._declared, reverse=True):
            while name and self._delete(kind, name) == 405:  # An exclusive queue outlives its connection for a moment.
                assert time.monotonic() < end_s, f"{kind} {name!r} stays locked"

    def _delete(self, kind: str, name: str) -> int | None:
        self._inspector.ensure_open()
        self._inspector.connection.write(self._encode(self._inspector, f"{kind}.delete", {kind: name}))
        return self._inspector.reply().fields.get("reply_code")


def covered(unacked: list[Unacked], tag: int, multiple: bool) -> list[int]:
    """Return the indexes of the messages that an ack of this tag is for."""
    return [at for at, each in enumerate(unacked) if each.tag == tag or (multiple and (each.tag < tag or not tag))]


def _is_delivery(received: Received) -> bool:
    return received.name in ("basic.deliver", "basic.getok")


def _has_ended(connection: socket.socket) -> bool:
    connection.setblocking(False)
    try:
        return not connection.recv(1, socket.MSG_PEEK)
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True
