"""What all requests share, and what the handler of one request works with."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final, TypeAlias, TypeVar
from urllib.parse import unquote

from starlette.requests import Request

from sybline.management.errors import not_found
from sybline.replication.resource_watch import ResourceUse
from sybline.service.call import Call
from sybline.service.errors import no_session
from sybline.service.member import MemberServices
from sybline.state_machine.actions import Action
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.read_vhost import VhostReads

Json: TypeAlias = dict[str, Any]
T = TypeVar("T")
_BATCH_ITEMS: Final = 200  # The most costly items, queues, take a few milliseconds for this many.


@dataclass(frozen=True, slots=True)
class ListeningPort:
    """A port of this member."""

    protocol: str  # RabbitMQ's name for it
    ip_address: str
    port: int


@dataclass(frozen=True, slots=True)
class ManagementContext:
    """The member's components."""

    services: MemberServices
    version: str
    virtual_host: str
    resources: Callable[[], ResourceUse]
    started_s: float  # on the member's monotonic clock
    listeners: tuple[ListeningPort, ...] = ()
    needs_certificate: bool = False
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    async def batches(self, items: Iterable[T], size: int = _BATCH_ITEMS) -> AsyncIterator[list[T]]:
        """Yield items in batches. However many requests do so, the loop runs one batch in each of its turns.

        The state may change between two batches.
        """
        remaining = iter(items)
        while batch := list(islice(remaining, size)):
            yield batch
            async with self._turn:
                await asyncio.sleep(0)


class ManagementRequest:
    """An authenticated request."""

    def __init__(self, context: ManagementContext, request: Request, call: Call) -> None:
        """Decode the parameters of the path. It was routed as it was sent, because a name may contain `/`.

        Raises:
            ManagementError: the path names a virtual host that does not exist.
        """
        self.context = context
        self.call = call
        self.user = call.caller.user
        self.log = context.services.parts.log
        self.path: Mapping[str, str] = {name: unquote(value) for name, value in request.path_params.items()}
        self.query = request.query_params
        self.vhost = self.path.get("vhost", context.virtual_host)
        if self.vhost != context.virtual_host:
            raise not_found("virtual host", self.vhost)

    @property
    def machine(self) -> StateMachine:
        """Return the current state. Do not keep it across an await."""
        return self.context.services.parts.machine()

    @property
    def names(self) -> VhostReads:
        """Return the request's virtual host in the current state. Do not keep it across an await."""
        return self.machine.vhost(self.call.caller.vhost)

    async def catch_up(self) -> None:
        """Wait until this member has applied everything that is committed (G-6)."""
        await self.context.services.gate.catch_up(self.call)
        self._check_session()

    async def admit(self, action: Action) -> None:
        """Check a permission. That needs no leader unless the local state denies it."""
        await self.context.services.gate.admit(self.call, action)

    async def select(self, items: Iterable[T], is_wanted: Callable[[T], object], size: int = _BATCH_ITEMS) -> list[T]:
        """Return the wanted items, without pausing the loop. `is_wanted` may check the user's permissions."""
        selected: list[T] = []
        async for batch in self.context.batches(items, size):
            self._check_session()
            selected += filter(is_wanted, batch)
        self._check_session()
        return selected

    def _check_session(self) -> None:
        """A user may be deleted at any await, and then has no permissions to look up."""
        if not self.machine.has_session(self.call.caller):
            raise no_session()
