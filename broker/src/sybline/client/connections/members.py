"""The channels to the members of a cluster, and which of them is in use. Any member serves every call."""

import asyncio
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from time import monotonic
from typing import Any, Final

import grpc

from sybline.client.connections import channels
from sybline.client.connections.access import Access
from sybline.client.connections.status import log
from sybline.client.errors import ClosedError
from sybline.v1 import (
    accounts_pb2_grpc,
    admin_pb2_grpc,
    exchanges_pb2_grpc,
    messaging_pb2_grpc,
    mq_pb2_grpc,
    queues_pb2_grpc,
    vhosts_pb2_grpc,
)

OpenChannel = Callable[[str, Access], Any]  # Takes an address, and returns a channel like grpc.aio.Channel.
CERTIFICATE_POLL_S: Final = 1.0  # TLS files are read at most this often.
RETIRED_S: Final = 60.0  # A channel that was replaced stays open this long for its calls.
_STUBS: Final[dict[str, Callable[[grpc.aio.Channel], object]]] = {
    "Accounts": accounts_pb2_grpc.AccountsStub,
    "Admin": admin_pb2_grpc.AdminStub,
    "Exchanges": exchanges_pb2_grpc.ExchangesStub,
    "Messaging": messaging_pb2_grpc.MessagingStub,
    "MQEndpoints": mq_pb2_grpc.MQEndpointsStub,
    "Queues": queues_pb2_grpc.QueuesStub,
    "Vhosts": vhosts_pb2_grpc.VhostsStub,
}


class Member:
    """The channel to a member, and its stubs."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self._stubs = {service: stub(channel) for service, stub in _STUBS.items()}

    def method(self, name: str) -> Any:
        """Return the stub method for `Service.Method`. A bare name is looked up in MQEndpoints, then Admin."""
        service, _, method = name.rpartition(".")
        if service:
            return getattr(self._stubs[service], method)
        return getattr(self._stubs["MQEndpoints"], method, None) or getattr(self._stubs["Admin"], method)


class Members:
    """The members that a connection knows. One is used at a time, and its channel is opened at the first call."""

    def __init__(self, access: Access, open_channel: OpenChannel | None, *, is_in_order: bool) -> None:
        self.addresses = access.addresses
        self.current = 0 if is_in_order else random.randrange(len(self.addresses))
        self.opened: dict[str, Member] = {}
        self.is_closed = False
        self._retired: dict[grpc.aio.Channel, asyncio.Task[None]] = {}
        # The streaming RPCs in flight: each one's channel, and what makes it continue on another member.
        self._streams: list[tuple[grpc.aio.Channel, Callable[[], None] | None]] = []
        self._access = access
        self._read_due_s = 0.0
        self._file_problem = ""
        self._open_channel = open_channel or channels.open_channel

    @property
    def address(self) -> str:
        """The address of the member in use."""
        return self.addresses[self.current]

    def get(self, address: str = "") -> Member:
        """Return the member at `address` (default: the current member), opening its channel on first use."""
        if self.is_closed:
            raise ClosedError
        self.reload_changed_certificates()
        address = address or self.address
        if address not in self.opened:
            self.opened[address] = Member(self._open_channel(address, self._access))
        return self.opened[address]

    def reload_changed_certificates(self) -> bytes:
        """Reload the TLS files, and replace the channels if the files changed. Return the client certificate."""
        if (tls := self._access.tls) is None:
            return b""
        if (tls.ca_file or tls.pair) and monotonic() >= self._read_due_s:
            from sybline.tls.files import TlsFileError

            self._read_due_s = monotonic() + CERTIFICATE_POLL_S
            try:
                tls, self._file_problem = tls.reload_from_files(), ""
            except TlsFileError as error:
                if str(error) != self._file_problem:
                    log.warning("keeping the previous certificates: %s", error)
                self._file_problem = str(error)
            for member in list(self.opened.values()) if tls != self._access.tls else ():
                self.retire_channel(member.channel)
            self._access = replace(self._access, tls=tls)
        return tls.cert

    def address_of(self, channel: grpc.aio.Channel) -> str:
        """Return the address of a channel's member."""
        return next((address for address, member in self.opened.items() if member.channel is channel), self.address)

    def fail_over(self, left: grpc.aio.Channel) -> None:
        """Switch to the next member after a failure on the channel `left`, unless that has already happened."""
        member = self.opened.get(self.address)
        if member is not None and left is member.channel:
            self.switch_to_next_member()

    def leave_member(self, channel: grpc.aio.Channel) -> None:
        """Fail over from a member that still responds, but may be unable to serve for a long time.

        A single address may be that of a load balancer, where only a new connection reaches another member.
        """
        self.fail_over(channel)
        if len(self.addresses) == 1:
            self.retire_channel(channel)

    def retire_channel(self, channel: grpc.aio.Channel) -> None:
        """Stop using a channel for new calls, and close it after a grace period for the calls in flight."""
        for address in [address for address, member in self.opened.items() if member.channel is channel]:
            del self.opened[address]
            self._retired[channel] = asyncio.create_task(self._close_later(channel))

    async def _close_later(self, channel: grpc.aio.Channel) -> None:
        await asyncio.sleep(RETIRED_S)
        while any(used is channel for used, _ in self._streams):  # noqa: ASYNC110 - nobody waits for this
            await asyncio.sleep(RETIRED_S)
        await channel.close()
        del self._retired[channel]

    @contextmanager
    def using(self, channel: grpc.aio.Channel, move: Callable[[], None] | None = None) -> Iterator[None]:
        """Keep a channel open while the block runs a streaming RPC on it, even if `retire_channel` has replaced it.

        `leave_silent_member` calls `move`.
        """
        self._streams.append((channel, move))
        try:
            yield
        finally:
            self._streams.remove((channel, move))

    def leave_silent_member(self, channel: grpc.aio.Channel) -> None:
        """Move all consumers off a channel whose member has stopped responding to one of them.

        An idle consumer would notice only at the next HTTP/2 ping, when its temporary queue may have been deleted.
        """
        self.fail_over(channel)
        self.retire_channel(channel)  # Its address may be that of a load balancer.
        for used, move in list(self._streams):
            if used is channel and move is not None:
                move()

    def switch_to_next_member(self) -> None:
        """Use the next member from now on, if several are known."""
        self.current = (self.current + 1) % len(self.addresses)

    async def close_channels(self) -> None:
        """Close all channels, which ends their calls."""
        while self._retired:
            channel, closing = self._retired.popitem()
            closing.cancel()
            await asyncio.gather(closing, return_exceptions=True)
            await channel.close()
        while self.opened:
            await self.opened.popitem()[1].channel.close()
