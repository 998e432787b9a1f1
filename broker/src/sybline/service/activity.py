"""Cluster-wide statistics: the channels of each connection, the message rates of exchanges, and the last backup.

These are not replicated. Each member reports its own to the leader (`activity_reports.py`), so they are up to
REPORT_INTERVAL_S old. This module checks no permissions; its callers must.
"""

import asyncio
import heapq
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final, Literal, NamedTuple, Protocol

from msgspec import Struct, msgpack

from sybline.delivery.activity_reports import (
    Backup,
    Report,
    decode_query_response,
    encode_backup_note,
    encode_query_note,
    encode_report_notes,
)
from sybline.delivery.consumer_reports import REPORT_INTERVAL_S
from sybline.delivery.exchange_traffic import ExchangeKey, ExchangeTraffic
from sybline.errors import SyblineError
from sybline.service.call import Call
from sybline.service.context import ApiContext

CHANNELS_LISTED_MAX: Final = 100  # The limit is per connection, so that its report fits into one peer message.
_TICK_S: Final = 0.5  # A new leader gets the reports after this time at most.
_KEYS_PER_QUERY: Final = 200
_DESCRIBED_PER_TURN: Final = 100  # A listing yields to the event loop after this many connections.
ChannelMode = Literal["", "confirm", "transaction"]


class ChannelInfo(Struct, array_like=True):
    """The statistics of one AMQP channel. It is sent between members as an array, so only append fields."""

    number: int
    prefetch: int  # This limit applies to each consumer. It is 0 if it is not set.
    shared_prefetch: int  # This limit applies to all consumers together. It is 0 if it is not set.
    mode: ChannelMode
    consumers: int
    unacked: int
    unconfirmed: int = 0


class ClientDetails(Struct, array_like=True, frozen=True):
    """Client details from a connection's handshake. It is sent between members as an array, so only append fields."""

    connected_ms: int = 0  # The client connected at this wall time.
    properties: dict[str, str] = {}


class ConnectionChannels(Struct, array_like=True):
    """A connection's channels and client details. It is sent between members as an array, so only append fields."""

    total: int
    listed: list[ChannelInfo]  # The list has the channels with the lowest numbers.
    client: ClientDetails = ClientDetails()


class ExchangeRates(NamedTuple):
    """An exchange's routed and unroutable messages per second."""

    routed: float
    unroutable: float


class ListableChannel(Protocol):
    """A local AMQP channel that can describe itself for connection listings."""

    def describe(self) -> ChannelInfo: ...


class ListableConnection(Protocol):
    """A local AMQP connection, with the details that connection listings need."""

    details: ClientDetails

    @property
    def channels(self) -> Mapping[int, ListableChannel]: ...


_channels: Final = msgpack.Decoder(ConnectionChannels)
_rates: Final = msgpack.Decoder(ExchangeRates)


class ActivityDirectory:
    """Reports this member's channel and exchange statistics to the leader, and queries those of the cluster."""

    def __init__(self, api_context: ApiContext, traffic: ExchangeTraffic) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._clock = api_context.clock
        self._reported = api_context.polls.activity
        self._traffic = traffic
        self._sampled_s = api_context.clock.monotonic_s()
        self._rates: dict[ExchangeKey, bytes] = {}  # Encoded; empty for an exchange that has just become idle.
        # The AMQP listener sets this. It returns the connections of this member, by their sessions.
        self.list_connections: Callable[[], Mapping[bytes, ListableConnection]] = dict

    # --- reporting ---
    async def keep_reporting(self) -> None:
        """Report periodically, and to each new leader. Runs until cancelled."""
        term = self._log.status().term
        while True:
            await asyncio.sleep(_TICK_S)
            status = self._log.status()
            if is_due := self._clock.monotonic_s() - self._sampled_s >= REPORT_INTERVAL_S:
                self.sample()
            if status.leader is not None and (is_due or status.term != term):
                term = status.term
                with suppress(SyblineError):  # The next report replaces what the leader did not get.
                    await self.report()

    def sample(self) -> None:
        """Compute each exchange's message rates since the last call. The clock must have advanced since then."""
        now_s = self._clock.monotonic_s()
        seconds, self._sampled_s = now_s - self._sampled_s, now_s
        self._rates = {key: b"" for key, value in self._rates.items() if value}
        for key, (routed, unroutable) in self._traffic.take_counts().items():
            self._rates[key] = msgpack.encode(ExchangeRates(routed / seconds, unroutable / seconds))
        self._reported.expire()  # A former leader gets no more notes.

    async def report(self) -> None:
        """Send this member's statistics to the leader, and synchronize the record of the latest backup.

        Raises:
            NoLeader: No leader responded in time.
        """
        await self._sync_last_backup(REPORT_INTERVAL_S)
        for note in encode_report_notes(self._list_reports()):
            await self._ask_leader(note, REPORT_INTERVAL_S)

    def _list_reports(self) -> Iterator[Report]:
        member = self._log.status().member
        for exchange, rates in self._rates.items():
            yield msgpack.encode(exchange), member, rates
        for session, connection in self.list_connections().items():
            yield msgpack.encode(session), member, msgpack.encode(_describe_connection(connection))

    async def report_values(self, values: Mapping[bytes, bytes], deadline_s: float) -> None:
        """Send further values of this member to the leader now, by key. `query_values` reads them.

        Raises:
            NoLeader: No leader responded in time.
        """
        member = self._log.status().member
        for note in encode_report_notes((key, member, value) for key, value in values.items()):
            await self._ask_leader(note, deadline_s)

    async def _ask_leader(self, note: bytes, deadline_s: float) -> bytes:
        if self._log.status().role != "leader":
            return await self._log.barrier(deadline_s=deadline_s, note=note)
        await asyncio.sleep(0)  # Thousands of connections must not block the loop.
        return self._reported.on_note(note)

    # --- reading ---
    async def find_channels(self, call: Call, sessions: Sequence[bytes]) -> dict[bytes, ConnectionChannels]:
        """Return the channels of each connection, keyed by session. Connections not reported yet are omitted.

        Raises:
            NoLeader: No leader responded in time.
        """
        local = self.list_connections()
        remote = [each for each in sessions if each not in local]
        reported = await self.query_values(list(map(msgpack.encode, remote)), call.remaining_s)
        found = {each: _channels.decode(values[0]) for each, values in zip(remote, reported, strict=False) if values}
        for number, session in enumerate((each for each in sessions if each in local), 1):
            found[session] = _describe_connection(local[session])
            if number % _DESCRIBED_PER_TURN == 0:
                await asyncio.sleep(0)
        return found

    async def find_rates(self, call: Call, exchanges: Sequence[str]) -> dict[str, ExchangeRates]:
        """Return the message rates of exchanges.

        Raises:
            NoLeader: No leader responded in time.
        """
        reported = await self.query_values(
            [msgpack.encode((call.caller.vhost, name)) for name in exchanges], call.remaining_s
        )
        found = {}
        for name, values in zip(exchanges, reported, strict=False):
            rates = list(map(_rates.decode, values))
            found[name] = ExchangeRates(sum(each.routed for each in rates), sum(each.unroutable for each in rates))
        return found

    async def query_values(self, keys: list[bytes], remaining_s: Callable[[], float]) -> list[list[bytes]]:
        """Return the values that members have reported for these keys."""
        found: list[list[bytes]] = []
        while len(found) < len(keys):
            note = encode_query_note(islice(keys, len(found), len(found) + _KEYS_PER_QUERY))
            if not (values := decode_query_response(await self._ask_leader(note, remaining_s()))):
                break
            found += values
        return found

    # --- drains before a removal ---
    async def request_drain(self, member: int, deadline_s: float) -> None:
        """Ask a member to drain its AMQP connections. The request expires like any report.

        Raises:
            NoLeader: No leader responded in time.
        """
        await self.report_values({_drain_request_key(member): msgpack.encode(True)}, deadline_s)

    async def is_drain_requested(self, deadline_s: float) -> bool:
        """Return whether this member is asked to drain.

        Raises:
            NoLeader: No leader responded in time.
        """
        return any(await self.query_values([_drain_request_key(self._log.status().member)], lambda: deadline_s))

    # --- the last backup ---
    @property
    def last_backup(self) -> Backup | None:
        """The newest backup known to this member. Members share it in memory, so it is lost only if all stop."""
        return self._reported.backup if self._reported.backup.completed_ms else None

    async def record_backup(self, call: Call, backup_id: str) -> None:
        """Record that a backup has just completed, and report it to the leader.

        Raises:
            NoLeader: No leader responded in time.
        """
        self._reported.backup = Backup(max(self._log.now_ms(), self._reported.backup.completed_ms + 1), backup_id)
        await self._sync_last_backup(call.remaining_s())

    async def _sync_last_backup(self, deadline_s: float) -> None:
        self._reported.record_backup_if_newer(
            await self._ask_leader(encode_backup_note(self._reported.backup), deadline_s)
        )


def _drain_request_key(member: int) -> bytes:
    return msgpack.encode(("drain", "request", member))


def _describe_connection(connection: ListableConnection) -> ConnectionChannels:
    channels = connection.channels
    numbers = heapq.nsmallest(CHANNELS_LISTED_MAX, channels)
    return ConnectionChannels(len(channels), [channels[number].describe() for number in numbers], connection.details)
