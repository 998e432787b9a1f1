"""Tracks the consumers that this member serves, and lists those of the whole cluster.

A listing merges three sources: this member's consumers, those that members have reported to the leader
(`consumer_reports.py`), and the leases in the replicated state. A consumer with unacked messages is therefore listed
even if its member does not report it, but then without its prefetch, and with an address only if it belongs
to a connection.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final, NamedTuple
from urllib.parse import unquote

from msgspec import structs

from sybline.conventions.identities import CLIENT_NAME_CHARACTERS_MAX, CLIENT_NAME_KEY
from sybline.delivery.consumer import Consumer
from sybline.delivery.consumer_reports import (
    REPORT_INTERVAL_S,
    ConsumeOptions,
    ConsumerInfo,
    decode_count_response,
    decode_query_response,
    encode_count_all_note,
    encode_count_note,
    encode_query_note,
    encode_report_notes,
    may_have_next_page,
)
from sybline.delivery.streams.reader import StreamReader
from sybline.errors import SyblineError
from sybline.jobs.workers import WorkerId
from sybline.replication.interface import ReplicatedLog
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.state_machine.commands import Caller
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.vhosts.names import QueueKey, account_of
from sybline.v1 import queues_pb2 as pb

LISTED_MAX: Final = 1_000  # consumers of one queue
POLLER_IDLE_S: Final = 60.0  # A poller without unacked messages is listed for this long after its last fetch.
_POLLERS_MAX: Final = 5_000  # on this member; those with the oldest fetch are dropped first
_POLLER_UPDATE_S: Final = 1.0  # A busy poller is recorded only this often, because every fetch would pay for it.
_NEW_REPORTED_S: Final = 0.5  # New and closed consumers are reported after this time at most.
_WITHDRAWAL_S: Final = 1.0  # A stopping member tries this long to report that its consumers are closed.
_RATE_INTERVAL_S: Final = 2.0  # A rate covers at least this long, however often it is read.
_ADDRESS_CHARACTERS_MAX: Final = 100
_QUERIES_AT_ONCE: Final = 50
_Key = tuple[QueueKey, bytes]  # queue, consumer id


class Workers(NamedTuple):
    """The client processes that consume from a queue."""

    total: int = 0
    room: int = 0  # They can take at least this many more messages, even if their queues share their slots.
    is_full: bool = False  # This queue alone has filled them.


class _ReadRateMeter:
    """Measures how many messages per second the reader of a stream receives."""

    def __init__(self, reader: StreamReader, now_s: float) -> None:
        self._reader = reader
        self._delivered, self._sampled_s = 0, now_s
        self._rate: float | None = None

    def rate(self, now_s: float) -> float | None:
        """Return the rate between the last two samples, or None for a reader that has just started."""
        if (passed_s := now_s - self._sampled_s) >= _RATE_INTERVAL_S:
            self._rate = (self._reader.delivered - self._delivered) / passed_s
            self._delivered, self._sampled_s = self._reader.delivered, now_s
        return self._rate


class _PushConsumer(NamedTuple):
    info: ConsumerInfo
    prefetch: Callable[[], int]
    meter: _ReadRateMeter | None
    consumer: Consumer


class _Poller(NamedTuple):
    info: ConsumerInfo
    polled_s: float


class ConsumerDirectory:
    """Tracks this member's consumers, reports them to the leader, and lists those of the cluster."""

    def __init__(self, api_context: ApiContext) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._clock = api_context.clock
        self._reported = api_context.polls.consumers
        self._streams: dict[_Key, _PushConsumer] = {}
        self._stream_counts = Counter[QueueKey]()  # By queue.
        self._pollers: OrderedDict[_Key, _Poller] = OrderedDict()  # The oldest fetch is first.
        self._unreported: set[_Key] = set()
        self._closed: list[ConsumerInfo] = []  # Streams that the leader still lists.
        self._is_stopping = False

    # --- tracking ---
    def register_push_consumer(
        self,
        call: Call,
        consumer: Consumer,
        prefetch: Callable[[], int],
        options: ConsumeOptions | None = None,
    ) -> None:
        """Track a push consumer until `unregister_push_consumer`. `prefetch` returns its current prefetch."""
        key = queue, holder = consumer.key, consumer.holder.consumer
        info = self._describe_consumer(call, key, is_stream=True, prefetch=0)
        info.options = options
        info.is_subscribed = holder in self._machine().subscribed_consumers(queue)
        meter = None
        if isinstance(consumer, StreamReader):
            info.reader, meter = consumer.name, _ReadRateMeter(consumer, self._clock.monotonic_s())
        self._streams[key] = _PushConsumer(info, prefetch, meter, consumer)
        self._stream_counts[queue] += 1
        self._unreported.add(key)

    def unregister_push_consumer(self, queue: QueueKey, consumer: bytes) -> None:
        """Stop tracking a push consumer. This is a no-op if it was never registered."""
        key = (queue, consumer)
        stream = self._streams.pop(key, None)
        if stream is None:
            return
        self._stream_counts[queue] -= 1
        if not self._stream_counts[queue]:
            del self._stream_counts[queue]
        if key in self._unreported:
            self._unreported.remove(key)
        else:
            stream.info.is_closed = True
            self._closed.append(stream.info)

    def record_poll(self, call: Call, queue: QueueKey, amount: int) -> None:
        """Track the caller as a polling consumer that has just requested `amount` messages."""
        key, now_s = (queue, call.caller.consumer), self._clock.monotonic_s()
        known = self._pollers.get(key)
        if known is None:
            self._unreported.add(key)
        elif now_s - known.polled_s < _POLLER_UPDATE_S:
            return
        self._pollers[key] = _Poller(self._describe_consumer(call, key, is_stream=False, prefetch=amount), now_s)
        self._pollers.move_to_end(key)
        if len(self._pollers) > _POLLERS_MAX:
            self._unreported.discard(self._pollers.popitem(last=False)[0])

    def record_resumed(self, call: Call, consumer: Consumer) -> None:
        """Track a consumer that has taken over running jobs, for `ask_why_not_stopped`."""
        info = self._describe_consumer(
            call, key := (consumer.key, consumer.holder.consumer), is_stream=False, prefetch=0
        )
        info.cannot_stop, self._pollers[key] = consumer.cannot_stop, _Poller(info, self._clock.monotonic_s())
        self._unreported.add(key)
        if len(self._pollers) > _POLLERS_MAX:
            self._unreported.discard(self._pollers.popitem(last=False)[0])

    def _describe_consumer(self, call: Call, key: _Key, *, is_stream: bool, prefetch: int) -> ConsumerInfo:
        address = unquote(call.context.peer().partition(":")[2])  # gRPC writes "ipv6:%5B::1%5D:50412".
        member = self._log.status().member
        info = ConsumerInfo(*key, call.caller.user, address[:_ADDRESS_CHARACTERS_MAX], member, is_stream, prefetch)
        if (connection := self._machine().connection_of(call.caller.consumer)) is not None:
            info.protocol = connection.info.protocol
        info.login = call.caller.consumer
        info.client_name = unquote(call.headers.get(CLIENT_NAME_KEY, ""))[:CLIENT_NAME_CHARACTERS_MAX]
        return info

    def client_name(self, queue: QueueKey, consumer: bytes) -> str:
        """Return the name that a connection, or a push consumer of this member, has given itself; otherwise ""."""
        if (connection := self._machine().connection_of(consumer)) is not None:
            return connection.info.client
        stream = self._streams.get((queue, consumer))
        return "" if stream is None else stream.info.client_name

    def _local_consumers(self) -> dict[_Key, ConsumerInfo]:
        """Return this member's consumers, after dropping idle polling consumers that have no unacked messages."""
        machine, idle_s = self._machine(), self._clock.monotonic_s() - POLLER_IDLE_S
        for key in [key for key, each in self._pollers.items() if each.polled_s < idle_s]:
            if not machine.count_leased(*key):
                del self._pollers[key]
                self._unreported.discard(key)
        return {key: self._refresh_consumer_info(key) for key in (*self._pollers, *self._streams)}

    def _refresh_consumer_info(self, key: _Key) -> ConsumerInfo:
        if (stream := self._streams.get(key)) is None:
            return self._pollers[key].info
        stream.info.prefetch, stream.info.timeout_ms = stream.prefetch(), stream.consumer.timeout_ms
        stream.info.cannot_stop = stream.consumer.cannot_stop
        if stream.meter is not None:
            stream.info.rate = stream.meter.rate(self._clock.monotonic_s())
        return stream.info

    # --- reporting ---
    async def keep_reporting(self) -> None:
        """Report consumers to the leader until cancelled: changes promptly, all periodically and after elections."""
        term, due_s = 0, 0.0
        while True:
            await asyncio.sleep(_NEW_REPORTED_S)
            status, now_s = self._log.status(), self._clock.monotonic_s()
            is_due = status.term != term or now_s >= due_s
            if self._is_stopping or status.leader is None or not (is_due or self._unreported or self._closed):
                continue
            consumers = list(
                self._local_consumers().values() if is_due else map(self._refresh_consumer_info, self._unreported)
            )
            consumers += self._closed
            self._unreported.clear()
            self._closed.clear()
            if is_due:
                term, due_s = status.term, now_s + REPORT_INTERVAL_S
            with suppress(SyblineError):  # The next periodic report repeats what the leader did not get.
                for note in encode_report_notes(consumers):
                    if not self._is_stopping:
                        await self._ask_leader(note, REPORT_INTERVAL_S)

    async def report_all_closed(self) -> None:
        """At shutdown, report all local consumers as closed. If this fails, the leader's entries expire instead."""
        self._is_stopping = True
        closed = [structs.replace(each, is_closed=True) for each in (*self._local_consumers().values(), *self._closed)]
        with suppress(SyblineError, TimeoutError):
            async with asyncio.timeout(_WITHDRAWAL_S):
                for note in encode_report_notes(closed):
                    await self._ask_leader(note, _WITHDRAWAL_S)

    async def _ask_leader(self, note: bytes, deadline_s: float) -> bytes:
        if self._log.status().role != "leader":
            return await self._log.barrier(deadline_s=deadline_s, note=note)
        await asyncio.sleep(0)  # Thousands of consumers must not block the loop.
        return self._reported.on_note(note)

    # --- listing ---
    def count_local_push_consumers(self, queue: QueueKey) -> int:
        """Return the number of a queue's push consumers on this member."""
        return self._stream_counts[queue]

    async def count_push_consumers(self, call: Call, queue: QueueKey) -> int:
        """After a read barrier, return a queue's push consumer count.

        Unless the queue's subscriptions are replicated, the counts of other members come from their last reports.

        Raises:
            NoLeader: No leader responded in time.
        """
        note = encode_count_note(queue, self._log.status().member)
        elsewhere = int.from_bytes(await self._log.barrier(deadline_s=call.remaining_s(), note=note))
        return self._total_consumer_count(queue, elsewhere)

    async def count_all_push_consumers(self, call: Call) -> Callable[[QueueKey], int]:
        """Return a function that counts any queue's consumers like `count_push_consumers`.

        This costs about one read barrier per hundred queues.

        Raises:
            NoLeader: No leader responded in time.
        """
        elsewhere: dict[str, int] = {}
        after, member = "", self._log.status().member
        while batch := decode_count_response(
            await self._ask_leader(encode_count_all_note(after, member), call.remaining_s())
        ):
            elsewhere.update(batch)
            after = batch[-1][0]
        return lambda queue: self._total_consumer_count(queue, elsewhere.get(queue, 0))

    def _total_consumer_count(self, queue: QueueKey, elsewhere: int) -> int:
        machine = self._machine()
        subscribed = machine.subscription_count(queue)
        if subscribed or machine.tracks_consumers(queue):
            return subscribed
        return elsewhere + self._stream_counts[queue]

    async def sample_remote_push_consumers(self, call: Call, queue: QueueKey) -> list[ConsumerInfo]:
        """Return the first page of a queue's push consumers that are known only from other members' reports.

        Raises:
            NoLeader: No leader responded in time.
        """
        reported = decode_query_response(await self._ask_leader(encode_query_note(queue, b""), call.remaining_s()))
        return [each for each in reported if each.adds_to_consumer_count and each.member != self._log.status().member]

    def local_push_consumers_by_queue(self) -> dict[QueueKey, list[ConsumerInfo]]:
        """Return this member's push consumers, by queue."""
        grouped: dict[QueueKey, list[ConsumerInfo]] = {}
        for key in self._streams:
            grouped.setdefault(key[0], []).append(self._refresh_consumer_info(key))
        return grouped

    async def list_remote_push_consumers(self, call: Call, queue: QueueKey) -> list[ConsumerInfo]:
        """Return a queue's push consumers as reported by other members."""
        reported, own = await self._fetch_consumers_from_leader(call, queue), self._log.status().member
        return [each for each in reported.values() if each.is_stream and not each.is_closed and each.member != own]

    async def _fetch_consumers_from_leader(self, call: Call, queue: QueueKey) -> dict[bytes, ConsumerInfo]:
        known: dict[bytes, ConsumerInfo] = {}
        after = b""
        while len(known) < LISTED_MAX:
            note = await self._ask_leader(encode_query_note(queue, after), call.remaining_s())
            known.update((each.consumer, each) for each in decode_query_response(note))
            if not may_have_next_page(note):
                break
            after = next(reversed(known))
        return known

    async def _list_known(self, call: Call, queues: Sequence[QueueKey]) -> dict[QueueKey, list[ConsumerInfo]]:
        """Return the consumers that this member or the leader knows, by queue."""
        known: dict[QueueKey, dict[bytes, ConsumerInfo]] = {}
        for some in batched(queues, _QUERIES_AT_ONCE, strict=False):
            reported = await asyncio.gather(*(self._fetch_consumers_from_leader(call, each) for each in some))
            known.update(zip(some, reported, strict=True))
        for each in (*self._local_consumers().values(), *self._closed):
            if each.queue in known:
                known[each.queue][each.consumer] = each
        has_session = self._machine().has_session

        def is_present(each: ConsumerInfo) -> bool:
            # A poller disappears when it logs out. A stream has no session before its first message.
            return not each.is_closed if each.is_stream else has_session(Caller(each.user, each.consumer))

        return {queue: [*filter(is_present, consumers.values())] for queue, consumers in known.items()}

    async def count_workers(self, call: Call, queues: Sequence[QueueKey]) -> dict[QueueKey, Workers]:
        """Return the workers of these queues. Everything that counts workers uses this.

        Raises:
            NoLeader: No leader responded in time.
        """
        return {
            queue: self._sum_workers(queue, known) for queue, known in (await self._list_known(call, queues)).items()
        }

    def _sum_workers(self, queue: QueueKey, known: Sequence[ConsumerInfo]) -> Workers:
        machine, ids, room, is_full = self._machine(), set[object](), 0, True
        for each in known:
            login = each.login or each.consumer
            if each.login and each.protocol:
                worker: object = machine.identify_worker(login)
            else:
                worker = WorkerId.of(each.address, each.user), each.client_name or login
            if worker is None:  # Its member has died, so the report is outdated.
                continue
            ids.add(worker)
            slots = each.prefetch if each.is_stream else 0  # A poller can take any number.
            is_full &= 0 < slots <= machine.count_leased(queue, each.consumer)
            room += max(0, slots - machine.count_leased_by_worker(each.consumer, login))
        # A member reports a new consumer only after a moment, and a worker that stops still runs its jobs.
        listed = {each.consumer for each in known}
        holders = (
            machine.connection_of(each.consumer) for each in machine.unacked(queue) if each.consumer not in listed
        )
        ids.update(machine.identify_worker(each.session) for each in holders if each is not None)
        return Workers(len(ids), room, is_full)

    async def name_clients(self, call: Call, queue: QueueKey, consumers: Collection[bytes]) -> dict[bytes, str]:
        """Like `client_name`, for consumers of any member.

        Raises:
            NoLeader: No leader responded in time.
        """
        names = {each: self.client_name(queue, each) for each in consumers}
        if all(names.values()):
            return names
        reported = await self._fetch_consumers_from_leader(call, queue)
        return names | {each: names[each] or reported[each].client_name for each in names.keys() & reported.keys()}

    async def ask_why_not_stopped(self, call: Call, queue: QueueKey) -> dict[bytes, str]:
        """Return why each consumer that has said so cannot stop a running job, or "" if it can.

        Raises:
            NoLeader: No leader responded in time.
        """
        known = await self._fetch_consumers_from_leader(call, queue)
        reasons = {holder: each.cannot_stop for holder, each in known.items()}
        reasons |= {key[1]: each.info.cannot_stop for key, each in self._pollers.items() if key[0] == queue}
        reasons |= {key[1]: each.consumer.cannot_stop for key, each in self._streams.items() if key[0] == queue}
        return {holder: each for holder, each in reasons.items() if each is not None}

    async def list_consumers(self, call: Call, queue: QueueKey) -> list[pb.Consumer]:
        """Return up to LISTED_MAX consumers of a queue, those with the oldest unacked messages first.

        As with sessions, only a caller with the permission ListAccounts sees the names and addresses of other users.

        Raises:
            NoLeader: No leader responded in time.
        """
        known = (await self._list_known(call, [queue]))[queue]
        machine = self._machine()
        age_ms = machine.log_time_converter.ages_at(self._log.now_ms())
        members = member_names(self._log)
        listed = {
            each.consumer: _consumer_to_proto(each, members.get(each.member) or str(each.member)) for each in known
        }
        logins = {each.consumer: each.login for each in known}
        for held in machine.unacked(queue):
            if held.consumer not in listed:
                holder = Caller(held.user, held.consumer)
                listed[held.consumer] = self._describe_lease_holder(queue, holder, listed, members)
            shown = listed[held.consumer]
            shown.unacked, shown.oldest_unacked_ms = held.messages, max(1, age_ms(held.since_ms))
        for consumer, shown in listed.items():
            if name := self.client_name(queue, consumer) or self.client_name(queue, logins.get(consumer, b"")):
                shown.client_name = name
        if not machine.vhost(call.caller.vhost).may(call.caller.user, PerformAction(Action.LIST_ACCOUNTS)):
            for shown in listed.values():
                if shown.username != call.caller.account:
                    shown.username = shown.address = ""
                    shown.ClearField("client_name")
        return sorted(listed.values(), key=lambda each: (-each.oldest_unacked_ms, each.session))[:LISTED_MAX]

    def _describe_lease_holder(
        self, queue: QueueKey, holder: Caller, listed: dict[bytes, pb.Consumer], members: Mapping[int, str]
    ) -> pb.Consumer:
        """Describe a consumer that no member has reported, but that has unacked messages in the replicated state.

        A connection uses separate sessions for polling and for leases, so its polling entry is removed from `listed`
        and merged into the result.
        """
        shown = pb.Consumer()
        if (connection := self._machine().connection_of(holder.consumer)) is not None:
            info = connection.info
            shown = listed.pop(connection.session, shown)
            shown.protocol, shown.address = info.protocol, info.address
            shown.member = members.get(info.member) or str(info.member)
            shown.timeout_ms = self._machine().consumer_timeout_ms(queue)
        shown.session, shown.username = holder.consumer.hex(), holder.account
        return shown


def member_names(log: ReplicatedLog) -> dict[int, str]:
    """Return the names of the members, by id."""
    return {each.id: each.name for each in log.membership().configuration.members}


def _consumer_to_proto(info: ConsumerInfo, member: str) -> pb.Consumer:
    return pb.Consumer(
        session=info.consumer.hex(),
        username=account_of(info.user),
        address=info.address,
        member=member,
        kind=pb.CONSUMER_KIND_STREAM if info.is_stream else pb.CONSUMER_KIND_POLLING,
        prefetch=info.prefetch,
        protocol=info.protocol,
        timeout_ms=info.timeout_ms,
        automatic_acks=info.options is not None and info.options.no_ack,
        rate=info.rate,
        reader=info.reader,
        client_name=info.client_name or None,
    )
