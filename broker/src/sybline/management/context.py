"""The state shared by all management requests, and the context of a single request."""

import asyncio
import copy
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final, TypeAlias
from urllib.parse import unquote

from starlette.requests import Request

from sybline.management.errors import ManagementError, no_permissions_error, not_found
from sybline.replication.resource_watch import ResourceUse
from sybline.service.amqp_model.actor import Actor
from sybline.service.call import Call
from sybline.service.errors import CallError, no_session
from sybline.service.member import MemberServices
from sybline.service.vhosts import VhostOperations
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import SEE_CLUSTER, USE_MANAGEMENT, USE_VHOST_ROUTES, Privilege
from sybline.state_machine.permissions.subject import GuardedOperation
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, QueueKey

Json: TypeAlias = dict[str, Any]
_BATCH_ITEMS: Final = 100  # The most costly items, queues, take a few milliseconds for this many.
_PAIRED_ITEMS: Final = 5_000


@dataclass(frozen=True, slots=True)
class ListeningPort:
    """A port of this member."""

    protocol: str  # RabbitMQ's name for it
    ip_address: str
    port: int


@dataclass(frozen=True, slots=True)
class ManagementContext:
    """The services, settings and locks that all management requests share."""

    services: MemberServices
    version: str
    resources: Callable[[], ResourceUse]
    started_s: float  # on the member's monotonic clock
    listeners: tuple[ListeningPort, ...] = ()
    needs_certificate: bool = False
    # A change of a virtual host reads its settings first, and tools send such requests concurrently. The deadline of
    # a request bounds how long it holds the lock.
    changing_vhosts: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    async def batches[T](self, items: Iterable[T], size: int = _BATCH_ITEMS) -> AsyncIterator[list[T]]:
        """Yield items in batches, at most one per event loop iteration across all requests.

        The state may change between two batches.
        """
        remaining = iter(items)
        while batch := list(islice(remaining, size)):
            yield batch
            async with self._turn:
                await asyncio.sleep(0)


def _decode_path(request: Request) -> Mapping[str, str]:
    errors = "strict" if request.method == "PUT" else "replace"  # Other methods find no such name.
    try:
        return {name: unquote(value, errors=errors) for name, value in request.path_params.items()}
    except UnicodeDecodeError as error:
        raise ManagementError(400, "a name in the path is not UTF-8") from error


class ManagementRequest:
    """An authenticated request, scoped to the default virtual host. `enter_vhost` selects another."""

    def __init__(self, context: ManagementContext, request: Request, call: Call) -> None:
        """Percent-decode the path parameters. Routing uses the raw path, because a name may contain `/`."""
        self.context = context
        self.http = request
        self.call = call
        self.user = call.caller.user
        self.account = call.caller.account  # The name to show.
        self.api_context, self.gate = context.services.api_context, context.services.gate
        self.log = self.api_context.log
        self.vhosts = VhostOperations(self.api_context, self.gate)
        self.accounts, self.permissions = context.services.accounts, context.services.permissions
        self.path = _decode_path(request)
        self.query = request.query_params
        self.vhost = self.api_context.default_vhost

    def new_call(self) -> Call:
        """Return a copy of the call with a fresh deadline, for one step of a long request."""
        call = Call(self.call.context, self.api_context.clock, self.api_context.clock.monotonic_s())
        call.login, call.session_token = self.call.login, self.call.session_token
        call.caller = self.call.caller
        return call

    def scoped_to_vhost(self, vhost: str, number: int) -> "ManagementRequest":
        """Return a copy of this request for an accessible virtual host, with a new deadline."""
        moved = copy.copy(self)
        moved.vhost, moved.call = vhost, self.new_call()
        moved.call.caller = self.call.caller.in_vhost(number)
        return moved

    async def enter_vhost(self, vhost: str) -> "ManagementRequest":
        """Return a copy of this request for the named virtual host.

        Raises:
            ManagementError: it is missing or inaccessible. As in RabbitMQ, only users who may list all virtual
                hosts get a 404; other users get a permission error.
        """
        try:
            return self.scoped_to_vhost(
                vhost, (await self.gate.enter_vhost(self.new_call(), self.call.caller, vhost)).vhost
            )
        except CallError as error:
            if error.code != "NOT_FOUND":
                raise
            self._check_session()
            if self.may(SEE_CLUSTER):
                raise not_found("virtual host", vhost) from error
            raise no_permissions_error(self.account, vhost) from error

    async def list_vhost_scopes(self, *, are_monitored: bool = False) -> list["ManagementRequest"]:
        """Return copies of this request for the virtual host in its path, or else for each visible one.

        This first catches up with the leader.

        With `are_monitored`, also include visible virtual hosts whose contents the user may not see. Use it for
        statistics and connection lists.
        """
        await self.catch_up()
        if "vhost" in self.path:
            return [self]
        scopes = (self.scoped_to_vhost(*each) for each in self.vhosts.list_visible(self.call).items())
        return [each for each in scopes if are_monitored or each.may_see_vhost_contents()]

    def may_see_vhost_contents(self) -> bool:
        """Return whether the user may see the contents of the request's virtual host."""
        self._check_session()
        return self.may(USE_VHOST_ROUTES)

    def check_tag(self, routes: Privilege) -> None:
        """Check that the user has the tag that RabbitMQ requires for a route. Users with Sybline roles are exempt."""
        if not self.may(routes):
            raise ManagementError(401, "user {} needs the tag {}", self.account, routes.name)

    async def authorize_api_access(self) -> None:
        """Check that the user may use this API at all."""
        if not self.may(USE_MANAGEMENT):
            await self.catch_up()
            if not self.may(USE_MANAGEMENT):
                raise ManagementError(401, "Not management user: user {} needs the tag management", self.account)

    def may(self, operation: GuardedOperation) -> bool:
        """Return whether the user may perform an operation in the request's virtual host."""
        return self.names.may(self.user, operation)

    @property
    def machine(self) -> StateMachine:
        """Return the current state. Do not keep it across an await."""
        return self.context.services.api_context.machine()

    @property
    def names(self) -> VhostReads:
        """Return the request's virtual host in the current state. Do not keep it across an await."""
        return self.machine.vhost(self.call.caller.vhost)

    async def catch_up(self) -> None:
        """Wait until this member has applied everything that is committed (G-6)."""
        await self.context.services.gate.catch_up(self.call)
        self._check_session()

    async def authorize(self, action: Action) -> None:
        """Check a permission locally, and catch up with the leader only before denying it."""
        await self.context.services.gate.authorize(self.call, action)

    async def filter_in_batches[T](
        self, items: Iterable[T], is_wanted: Callable[[T], object], size: int = _BATCH_ITEMS
    ) -> list[T]:
        """Return the wanted items, without blocking the loop. `is_wanted` may check the user's permissions."""
        selected: list[T] = []
        async for batch in self.context.batches(items, size):
            self._check_session()
            selected += filter(is_wanted, batch)
        self._check_session()
        return selected

    def _check_session(self) -> None:
        """Check that the session is still valid, because its user may be deleted at any await."""
        if not self.machine.has_session(self.call.caller.in_vhost(DEFAULT_VHOST)):
            raise no_session()


type Scoped[T] = tuple[ManagementRequest, T]  # An item of a list, with its virtual host.


async def collect_from_vhosts[T](
    scopes: Iterable[ManagementRequest], find: Callable[[ManagementRequest], Awaitable[Iterable[T]]]
) -> list[Scoped[T]]:
    """Call `find` for each virtual host, and return its items as (scoped request, item) pairs."""
    found: list[Scoped[T]] = []
    for scope in scopes:
        async for batch in scope.context.batches(await find(scope), _PAIRED_ITEMS):
            found += [(scope, each) for each in batch]
    return found


class RequestActor(Actor):
    """Adapts a request to the declaration code that is shared with AMQP."""

    def __init__(self, request: ManagementRequest) -> None:
        super().__init__(request.api_context, request.gate, request.context.services.directory)
        self.login, self.vhost_name = request.call.caller, request.vhost
        self._request = request

    def new_call(self) -> Call:
        return self._request.new_call()

    async def wait_for_stale_exclusive_lock(self, queue: QueueKey) -> None:
        """Return immediately: a request never owns a queue, so it has nothing to wait for."""
