"""Opens the readers of streams for all adapters, and keeps streams from filling the disk."""

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

import structlog
from msgspec import structs

from sybline import limits
from sybline.auth.tokens import new_consumer_id
from sybline.delivery.resumption import ConsumerResumeState
from sybline.delivery.streams.bodies import StreamBodies
from sybline.delivery.streams.named_reader import OffsetStoringReader, release_reader_name
from sybline.delivery.streams.reader import StreamReader, StreamReaderArguments
from sybline.delivery.streams.turns import ReaderScheduler
from sybline.errors import SyblineError
from sybline.membership.problems import HealthProblem
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import CallError, call_error, no_leader
from sybline.service.gate import Gate
from sybline.service.positions import offset_of_lost_history
from sybline.service.validation import invalid
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import Caller, EndGracePeriods, OpenReader, ReleaseReader, SetLowDiskCaps
from sybline.state_machine.declared.stream_starts import ReadOptions
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.streams.reads import StreamView

log = structlog.get_logger(__name__)
_ENDED_PER_COMMAND_MAX: Final = 500  # Grace periods. The next check ends the others.


class StreamOperations:
    """Operations on streams. They read the local state, so catch up with the leader first."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._log, self._machine = api_context.log, api_context.machine
        self._disk_headroom = api_context.disk_headroom
        self._settings = api_context.settings
        self._consumers, self._multiplexer = gate.consumers, gate.multiplexer
        self.bodies = StreamBodies(
            self._log.payload,
            self._log.read_ahead,
            self._machine,
            is_in_memory=self._log.is_in_memory,
            report_missing_body=self._log.report_missing_body,
            in_flight=api_context.in_flight,
            cache_bytes_max=api_context.in_flight.budget.body_cache_bytes // 2,
            stored=self._log,
            map_bytes_max=api_context.in_flight.budget.entry_map_bytes // 8,
        )
        self.turns = ReaderScheduler(self._log, self._machine, self.bodies)

    def is_stream(self, caller: Caller, name: str) -> bool:
        """Return whether a queue exists and is a stream."""
        machine = self._machine()
        return machine.stream(machine.queue_number(caller.queue_key(name))) is not None

    def find(self, caller: Caller, name: str, action: Action, number: int = 0) -> StreamView:
        """Return a stream, or raise CallError unless it exists and the caller has the permission."""
        if HealthProblem.DIVERGED in self._log.status().problems:  # Reading needs no log, which would reject it.
            raise no_leader()
        if isinstance(found := self._machine().find_stream(caller, name, action, number), Rejected):
            raise rejection_error(found)
        return found

    async def start(self, caller: Caller, name: str, options: ReadOptions) -> tuple[StreamReaderArguments, bytes]:
        """Return a stream reader's start position and, for a named reader, the token that fences its predecessor.

        Raises:
            CallError, SyblineError: the stream is missing, access is denied, or the reader cannot be registered.
        """
        stream = self.find(caller, name, Action.GET_MESSAGES, options.number)
        number, offset = stream.number, stream.seek(options.start, self._log.now_ms())
        if not options.name:
            if options.start.kind == "offset":
                # Without an incarnation, the offset may be of a deleted stream, or one that the reader has chosen.
                if options.is_reconnect and options.number and options.start.value > stream.next_offset:
                    raise offset_of_lost_history()
                offset = min(offset, options.start.value)  # It is told how many messages it has missed.
            return StreamReaderArguments(self.turns, number, offset, options), b""
        command = OpenReader(caller, name, number, options.name, new_consumer_id(), offset, "", options.is_reconnect)
        return await self._claim_reader_name(command, options), command.holder

    async def _claim_reader_name(self, command: OpenReader, options: ReadOptions) -> StreamReaderArguments:
        if isinstance(reply := await self._log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT), Rejected):
            has_lost_race = command.replaces is not None and reply.reason is Reason.READER_FENCED
            raise _reader_in_use_error(command) if has_lost_race else rejection_error(reply)
        stream = self.find(command.caller, command.queue, Action.GET_MESSAGES, command.number)
        if (stored := stream.reader(command.name)) is None:
            raise rejection_error(Rejected(Reason.READER_FENCED, command.queue, (command.name,)))
        return StreamReaderArguments(self.turns, command.number, stored.offset, options)

    async def open(
        self,
        caller: Caller,
        name: str,
        options: ReadOptions,
        on_change: Callable[[], None],
        instance: str = "",
        resumption: ConsumerResumeState | None = None,
        *,
        may_stand_by: bool = False,
    ) -> StreamReader:
        """Open a stream reader without credit, which the adapter must close. Raises the same errors as `start`."""
        if (rejected := self._consumers.counts.check_share(caller.vhost, limits.AMQP_CONSUMERS_MAX)) is not None:
            raise rejection_error(rejected)
        if not options.name:
            start, _ = await self.start(caller, name, options)
            return self._consumers.open_reader(caller, name, on_change, partial(StreamReader, start))
        stream = self.find(caller, name, Action.GET_MESSAGES, options.number)
        token, offset = self._consumers.new_id(), stream.seek(options.start, self._log.now_ms())
        command = OpenReader(
            caller, name, stream.number, options.name, token, offset, instance, options.is_reconnect, is_renewed=True
        )
        if resumption is not None:
            command = self._build_reconnect_command(command, stream, resumption)
        try:
            start = await self._claim_reader_name(command, options)
        except SyblineError, asyncio.CancelledError:  # It may have got the name all the same.
            release = ReleaseReader(command.number, command.name, command.holder, limits.SUBSCRIPTION_LINGER_MS)
            release_reader_name(self._multiplexer, release)
            raise
        reader = self._consumers.open_reader(caller, name, on_change, partial(OffsetStoringReader, start))
        reader.begin(command.holder, may_stand_by=may_stand_by)
        if resumption is not None and command.replaces == lineage.consumer_id_prefix(command.holder):
            reader.resume(resumption)
        return reader

    def _build_reconnect_command(
        self, command: OpenReader, stream: StreamView, resumption: ConsumerResumeState
    ) -> OpenReader:
        """Return the command that reconnects a named reader. Raise CallError if another instance holds its name."""
        if (known := stream.reader(command.name)) is None or not command.is_reconnect:
            return command
        command = structs.replace(
            command, is_reconnect=False, replaces=lineage.consumer_id_prefix(known.holder), offset=0
        )
        if known.instance != command.instance:
            if not stream.can_take_over_reader(known, self._log.now_ms()):
                raise _reader_in_use_error(command)
        elif resumption.former and command.replaces == lineage.consumer_id_prefix(
            resumption.former
        ):  # Otherwise it was reset.
            if resumption.next_offset > stream.next_offset:
                raise invalid("resume", "next_offset {} is beyond the end of the stream", resumption.next_offset)
            offset = min(resumption.unacked_offsets(), default=resumption.next_offset)
            return structs.replace(
                command, holder=self._consumers.new_id(lineage.consumer_id_prefix(known.holder)), offset=offset
            )
        return command

    async def limit_streams_on_low_disk(self) -> None:
        """On the leader, periodically end retention grace periods, and stop stream growth if disk space is low.

        A grace period delays the deletion of messages after a retention limit is lowered. This never returns.
        """
        while True:
            await asyncio.sleep(limits.RESOURCES_INTERVAL_S)
            share = self._disk_headroom() / limits.STREAMS_HELD_FACTOR
            is_held = share < 1
            await self.end_retention_grace_periods(is_disk_low=is_held)
            if 1 <= share < limits.DISK_RECOVERED_FACTOR or not self._machine().needs_low_disk_cap_change(
                is_held=is_held
            ):
                continue
            if self._log.status().role == "leader":
                await self._propose_stream_growth_limit(is_held=is_held)

    async def end_retention_grace_periods(self, *, is_disk_low: bool) -> None:
        """On the leader, end the expired retention grace periods, or all of them if disk space is low."""
        began_by_ms = self._log.now_ms() - (0 if is_disk_low else self._settings.retention_grace_ms())
        found = self._machine().find_grace_periods(None if is_disk_low else began_by_ms)
        if not (numbers := tuple(islice(found, _ENDED_PER_COMMAND_MAX))) or self._log.status().role != "leader":
            return
        try:
            await self._log.propose(
                EndGracePeriods(numbers, max(0, began_by_ms)), deadline_s=limits.CALL_DEADLINE_S_DEFAULT
            )
        except SyblineError as error:  # This member or the next leader tries again.
            log.info("grace_periods_not_ended", why=str(error))
        else:
            log.info("grace_periods_ended", streams=len(numbers), is_disk_low=is_disk_low)

    async def _propose_stream_growth_limit(self, *, is_held: bool) -> None:
        try:
            await self._log.propose(SetLowDiskCaps(is_held), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        except SyblineError as error:  # This member or the next leader tries again.
            log.info("stream_hold_not_stored", why=str(error))
            return
        if is_held:
            log.warning(
                "streams_held", advice="disk space is low; lower the retention of streams, or enlarge the disks"
            )
        else:
            log.info("streams_released")


def _reader_in_use_error(command: OpenReader) -> CallError:
    text = "stream {} already has an active reader named {}; retry to take over when it stops"
    return call_error("ABORTED", text, command.queue, command.name, reason="READER_IN_USE", retry_after_s=1.0)
