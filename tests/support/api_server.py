"""The client API on a real port, in front of a log in memory: what the tests of `sybline.api` share."""

import asyncio
import contextlib
import gc
import threading
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from typing import Any

from sybline import limits
from sybline.api.server import ApiServer
from sybline.auth.passwords import PasswordHasher
from sybline.auth.session_store import SessionStore, StoreOptions
from sybline.auth.throttle import LoginThrottle
from sybline.config import validate_settings_tree
from sybline.config.common import EffectiveSettings
from sybline.config.login_settings import load_token_verifier
from sybline.delivery.in_flight import InFlightMemory
from sybline.delivery.polls import RecentPolls
from sybline.service.context import ApiContext, MemberHealthInfo
from sybline.service.stored_sessions import ExternalStoreSessions
from sybline.state_machine import versions
from sybline.state_machine.commands import AssignRole, BootstrapAdmin, Caller, CreateUser, OpenSession, RaiseVersion
from sybline.state_machine.replies import Done, SessionOpened
from sybline.tls.grpc_credentials import GrpcCredentials
from sybline.util.memory_budget import MemoryBudget
from sybline.util.memory_room import MemoryRoom
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.engines import ENGINE
from tests.support.manual_clock import ManualClock
from tests.support.memory_log import MemoryLog
from tests.support.ports import free_port
from tests.support.preloaded import CHEAP_COST_N
from tests.support.replicas import consumer_named
from tests.support.waiting import HANG_S

CLUSTER_ID = "test-cluster"
TOKEN_S = 1_800.0
LEASE_S = 300.0
OUTAGE_S = 60.0


class CountedCalls:
    """Metrics that only count."""

    def __init__(self) -> None:
        self.started: Counter[str] = Counter()
        self.handled: Counter[tuple[str, str]] = Counter()
        self.panics = 0
        self.failed_logins = 0

    def grpc_started(self, path: str) -> None:
        self.started[path] += 1

    def grpc_handled(self, path: str, code_name: str, seconds: float) -> None:
        assert seconds >= 0
        self.handled[path, code_name] += 1

    def grpc_panicked(self) -> None:
        self.panics += 1

    def login_failed(self) -> None:
        self.failed_logins += 1


def build_server(
    api_context: ApiContext,
    *,
    engine: str = ENGINE,
    host: str = "127.0.0.1",
    port: int = 0,
    reflection: bool = False,
    **more: Any,
) -> ApiServer:
    more.setdefault("max_connections", limits.CLIENT_CONNECTIONS_MAX)  # A test may have patched the limit.
    return ApiServer(api_context, host=host, port=port, reflection=reflection, engine=engine, **more)


class Api:
    """One member's API; use `serving_api`."""

    def __init__(
        self,
        *,
        port: int = 0,
        reflection: bool = True,
        credentials: GrpcCredentials | None = None,
        store: StoreOptions | None = None,
        cluster_id: str = CLUSTER_ID,
        body_bytes_max: int = limits.BODY_BYTES_DEFAULT,
        budget: MemoryBudget | None = None,
        engine: str = ENGINE,
        connection_age_s: float = limits.CONNECTION_AGE_S_DEFAULT,
        logins: Mapping[str, object] | None = None,
    ) -> None:
        """`store`: where sessions are kept; None: in the log. `logins`: the settings of token issuers."""
        self.clock = ManualClock()
        self.log = MemoryLog(self.clock)
        self.metrics = CountedCalls()
        self.memory = 0, 256 * limits.MIB  # what the member uses, and its limit
        room = MemoryRoom(lambda: self.memory, self.clock)
        self.hasher = PasswordHasher(cost_n=CHEAP_COST_N, room=room)
        self.polls = RecentPolls(self.clock)
        self.health_info = MemberHealthInfo(
            "0.1.0", "", log_bytes=3 << 20, log_live_bytes=1 << 20, disk_free_bytes=5 << 30
        )
        self.has_shared_address = False
        self.settings = validate_settings_tree(  # of this member
            {
                "development": True,
                "sessions": {"token_duration_s": TOKEN_S},
                "queues": {"lease_s": LEASE_S},
                **(logins or {}),
            },
            under="settings",
        )
        self.may_read = threading.Event()  # cleared by a test, for a slow disk with the settings
        self.may_read.set()
        self.stored = None if store is None else self._keep_sessions(store, cluster_id)
        self.api_context = ApiContext(
            log=self.log,
            machine=lambda: self.log.machine,
            cluster_id=cluster_id,
            hasher=self.hasher,
            throttle=LoginThrottle(self.clock),
            polls=self.polls,
            clock=self.clock,
            metrics=self.metrics,
            settings=EffectiveSettings(lambda: self.log.machine, lambda: self.settings),
            member_health_info=lambda: self.health_info,
            election_s=1.0,
            first_admin=self._read_first_admin,
            has_shared_address=lambda: self.has_shared_address,
            stored_sessions=self.stored,
            tokens=load_token_verifier(self.settings, self.clock),
            body_bytes_max=body_bytes_max,
            in_flight=InFlightMemory(budget or MemoryBudget(), room),
        )
        self.admin = Caller(ADMIN, consumer_named("admin of the test"))
        self.ended_because: list[str] = []  # a member would have ended its process
        self.server = build_server(
            self.api_context,
            port=port or free_port(),  # one that no other program gets after this one has closed it
            reflection=reflection,
            credentials=credentials,
            engine=engine,
            connection_age_s=connection_age_s,
            die=self.ended_because.append,
        )

    def _keep_sessions(self, options: StoreOptions, cluster_id: str) -> ExternalStoreSessions:
        return ExternalStoreSessions(
            SessionStore(options),
            log=self.log,
            machine=lambda: self.log.machine,
            clock=self.clock,
            cluster_id=cluster_id,
            outage_s=OUTAGE_S,
        )

    @property
    def address(self) -> str:
        """Return where it listens."""
        return f"127.0.0.1:{self.server.port}"

    def waiting(self, queue: str) -> int:
        """Return how many consumers wait for messages of a queue."""
        return self.server.services.gate.multiplexer.scheduler.count_waiting_consumers(queue)

    def raise_version(self, version: int) -> None:
        """End an upgrade."""
        assert self.log.apply(RaiseVersion(version)) == Done()

    async def start(self, version: int = versions.KNOWN) -> None:
        """Listen, with the first administrator in place."""
        password = await self.hasher.hash(ADMIN_PASSWORD, deadline_s=HANG_S)
        self.raise_version(version)
        self.log.is_version_held = version < versions.KNOWN
        assert self.log.apply(BootstrapAdmin(ADMIN, password)) == Done()
        self.open_admin_session()
        await self.server.start()

    def open_admin_session(self) -> None:
        """Open the session of `admin`."""
        credential = self.log.machine.credential(ADMIN)
        assert credential is not None
        opened = self.log.apply(OpenSession(ADMIN, credential.epoch, b"#" * 32, self.admin.consumer, 10**12))
        assert isinstance(opened, SessionOpened)

    def _read_first_admin(self) -> tuple[str, str]:
        assert self.may_read.wait(HANG_S)
        return ADMIN, ADMIN_PASSWORD

    async def add_user(self, name: str, *roles: str) -> None:
        """Add a user whose password is its name, by a command of the administrator."""
        password = await self.hasher.hash(name, deadline_s=HANG_S)
        assert self.log.apply(CreateUser(self.admin, name, password)) == Done()
        for role in roles:
            assert self.log.apply(AssignRole(self.admin, name, role)) == Done()

    @contextlib.asynccontextmanager
    async def client(self, user: str = ADMIN) -> AsyncIterator[Client]:
        """A client with a session."""
        password = ADMIN_PASSWORD if user == ADMIN else user
        client = await logged_in(self.address, user, password)
        try:
            yield client
        finally:
            await client.close()


@contextlib.asynccontextmanager
async def serving_api(
    *,
    port: int = 0,
    reflection: bool = True,
    credentials: GrpcCredentials | None = None,
    store: StoreOptions | None = None,
    cluster_id: str = CLUSTER_ID,
    body_bytes_max: int = limits.BODY_BYTES_DEFAULT,
    budget: MemoryBudget | None = None,
    engine: str = ENGINE,
    connection_age_s: float = limits.CONNECTION_AGE_S_DEFAULT,
    logins: Mapping[str, object] | None = None,
    version: int = versions.KNOWN,
) -> AsyncIterator[Api]:
    """Serve for the time of a block."""
    api = Api(
        port=port,
        reflection=reflection,
        credentials=credentials,
        store=store,
        cluster_id=cluster_id,
        body_bytes_max=body_bytes_max,
        budget=budget,
        engine=engine,
        connection_age_s=connection_age_s,
        logins=logins,
    )
    await api.start(version)
    try:
        yield api
    finally:
        api.log.released.set()
        await api.server.drain(0.0)
        api.hasher.close()
        if api.stored is not None:
            await api.stored.close()
        gc.collect()  # grpc.aio's server schedules its shutdown when it is collected: while the loop runs
        await asyncio.sleep(0)
