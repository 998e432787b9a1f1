"""The composition root: builds one member, and starts and stops it in the right order (C-6, C-7).

Every component is built once and passed on through constructors.
"""

import asyncio
import contextlib
from dataclasses import replace
from importlib.metadata import version
from typing import TYPE_CHECKING

import structlog

from sybline import limits
from sybline.api.server import ApiServer
from sybline.app.amqp_listener import amqp_connection_limit, build_amqp_server
from sybline.app.grpc_listener import log_grpc_engine
from sybline.app.http_listeners import HttpListeners, count_rest_ports, rest_connection_limit
from sybline.app.readiness import why_not_ready
from sybline.auth.passwords import PasswordHasher
from sybline.auth.throttle import LoginThrottle
from sybline.clock import SystemClock
from sybline.config.common import EffectiveSettings, log_overridden_settings
from sybline.config.loader import LoadedSettings
from sybline.config.login_settings import build_certificate_reader, load_token_verifier
from sybline.config.member_settings import journal_options, member_settings, memory_budget, resource_watermarks
from sybline.config.reload import LiveSettings
from sybline.config.settings import Settings
from sybline.config.tls_settings import load_tls
from sybline.definitions.admin_reset import AdminReset, reset_file_of
from sybline.definitions.administrator import FirstAdministrator
from sybline.definitions.password_drift import PasswordDriftCheck
from sybline.definitions.startup import ConfigurationApplier, load_definitions
from sybline.delivery.in_flight import InFlightMemory
from sybline.delivery.polls import RecentPolls
from sybline.replication.member import Member
from sybline.replication.recovery.recovery_order import apply_recovery_file
from sybline.service.context import ApiContext, CertificateInUse, MemberHealthInfo
from sybline.storage.files import RealFiles
from sybline.telemetry.logging import set_level
from sybline.telemetry.losses import log_loss_counts, log_message_losses
from sybline.telemetry.metrics import Metrics
from sybline.telemetry.stream_metrics import ReadCounts
from sybline.telemetry.unreadiness import UnreadinessLog
from sybline.util.fail_stop import end_process, supervise
from sybline.util.memory_room import MemoryRoom, ProcessMemory

if TYPE_CHECKING:
    from sybline.config.redis_options import ReloadingSessionStore
    from sybline.service.stored_sessions import ExternalStoreSessions

log = structlog.get_logger(__name__)

BOOTSTRAP_POLL_S = 0.05  # The interval for polling whether the initial administrator exists.
HEALTH_POLL_S = 0.5  # The interval for polling readiness.


class StartError(Exception):
    """The member cannot start. The text is for the operator of the member."""


class MemberProcess:
    """The process of one member: its log, its listeners and its readiness, which the HTTP listener reports."""

    def __init__(self, loaded: LoadedSettings) -> None:
        """Build the parts. This reads the certificates and the definitions file.

        Raises:
            TlsFileError: the certificates cannot be used.
            InvalidDefinitions: the definitions file cannot be used.
            EngineUnavailableError: the gRPC engine that the settings name cannot run on this system.
        """
        # The settings as of the start. Settings that may change while the member runs are read from `_live`.
        self._settings = settings = loaded.settings
        self._live = LiveSettings(loaded, on_change=self._settings_changed)
        self._tasks: list[asyncio.Task[None]] = []  # They run until the member stops.
        self._logging_losses: asyncio.Task[None] | None = None
        self._clock = SystemClock()
        self._metrics = Metrics(clock=self._clock)
        self._tls = load_tls(settings, self._clock)
        self._tokens = load_token_verifier(settings, self._clock)
        self._signing_keys = [each.keys for each in self._tokens.issuers] if self._tokens else []
        earlier = loaded.earlier_secrets
        self._room = MemoryRoom(ProcessMemory(self._clock), self._clock)
        self._hasher = self._build_hasher(earlier.get("passwords.pepper", ()))
        polls = RecentPolls(self._clock)
        self._member = self._build_member(polls)
        self._administrator = self._build_administrator(earlier.get("admin.password", ()))
        self._redis: ReloadingSessionStore | None = None
        self._common = EffectiveSettings(lambda: self._member.machine, lambda: self._live.effective)
        self._stored_sessions = self._build_redis_sessions()
        self._rest_capacity = rest_connection_limit(settings)
        self._amqp_capacity = amqp_connection_limit(settings)
        self._api = self._build_api(polls)
        self._http = self._build_http_listeners()
        self._amqp = build_amqp_server(settings, self._api, self._tls, capacity=self._amqp_capacity)
        self._register_metric_sources()
        self._takeover, self._given_passwords = self._build_definitions_watchers()
        self._announcing_exit: asyncio.Task[None] | None = None
        self._is_started = False
        self._unreadiness = UnreadinessLog(self._clock)
        self._is_draining = False

    # --- health ---
    def live(self) -> str:
        """Return the liveness failure reason, which is always "": a broken member exits instead (C-8)."""
        return ""

    def ready(self) -> str:
        """Return why this member is not ready for clients, or "" if it is ready (C-7)."""
        if self._is_draining:
            return "shutting down"
        if not self._is_started:
            return "reading the log"
        is_leaving = self._amqp is not None and self._amqp.is_leaving
        return why_not_ready(self._member) or ("draining AMQP connections before its removal" if is_leaving else "")

    # --- start ---
    async def start(self) -> None:
        """Open the log and the listeners. The member then accepts calls, and responds once there is a leader.

        Raises:
            CorruptData, DirectoryInUse: the data directory cannot be used.
            OSError: the disk fails, or an address cannot be bound.
        """
        if self._tls is not None:
            self._tls.start(end_process)
        # Recovery may change the member's data, so it runs before the listeners open.
        await asyncio.to_thread(_apply_recovery_request, self._settings)
        async with contextlib.AsyncExitStack() as undo:
            for server in self._http.servers:
                await server.start()
                # Otherwise, if the start fails during a probe, the last line of the log is about the probe.
                undo.push_async_callback(server.stop)
            if self._amqp is not None:
                self._amqp.bind()
                undo.callback(self._amqp.stop_listening)
            await self._member.start(before_large_state=self._administrator.compare_password_early)
            self._member.on_fenced(self._api.services.gate.consumers.drain_all)
            self._tasks.append(supervise(self._live.watch_file(), name="configuration file", die=end_process))
            if self._redis is not None:
                await self._redis.store.check_health()  # Check Redis before anyone can request this member's status.
                self._tasks.append(supervise(self._redis.watch_files(), name="files for Redis", die=end_process))
            self._tasks += [
                supervise(each.refresh_forever(), name="signing keys", die=end_process) for each in self._signing_keys
            ]
            await self._api.start()
            undo.pop_all()
        log_grpc_engine(self._api)
        self._is_started = True
        self._http.rest.requests.open()
        if self._amqp is not None:
            self._amqp.start()
            unready_s, amqp = self._settings.grpc.drain_s, self._settings.amqp
            draining = self._amqp.drain_on_request(unready_s=unready_s, within_s=amqp.drain_s, turns=amqp.drain_turns)
            self._tasks.append(supervise(draining, name="drain before a removal", die=end_process))
        log.info("member_started", member=self._member.status().member)

    async def become_ready(self) -> None:
        """Wait until this member is ready. The leader of a new cluster creates the initial administrator (U-1).

        Raises:
            StartError: the pepper (SALT) differs from the one used for the stored passwords.
            OSError: the generated password cannot be written to its file.
        """
        while reason := self.ready():
            self._unreadiness.log_if_due(reason)
            if self._administrator.is_due():
                await self._administrator.create()
            await asyncio.sleep(BOOTSTRAP_POLL_S)
        self._check_pepper()
        losses = log_message_losses(
            lambda: self._member.machine.pop_unacked_removal_counts(), lambda: self._member.machine.vhost_names()
        )
        self._logging_losses = supervise(losses, name="messages without an ack", die=end_process)
        self._tasks += [
            supervise(self._report_health(), name="health", die=end_process),
            supervise(self._takeover.follow(), name="configuration for the cluster", die=end_process),
            supervise(self._build_admin_reset().follow(), name="reset of the administrator", die=end_process),
            supervise(self._given_passwords.follow(), name="passwords of the definitions file", die=end_process),
            supervise(
                log_overridden_settings(self._list_overridden_settings), name="differences of settings", die=end_process
            ),
            *(supervise(run(), name="HTTP background work", die=end_process) for run in self._http.background),
        ]
        log.info("member_ready", member=self._member.status().member)
        await self._administrator.warn_if_password_differs()

    async def _report_health(self) -> None:
        """Report readiness to the gRPC health service, ignoring outages shorter than LEADER_WAIT_S (C-2)."""
        now_s, reported = self._clock.monotonic_s, False
        ready_s = now_s()
        while True:
            reason = self.ready()
            self._unreadiness.log_if_due(reason)
            if not reason:
                ready_s = now_s()
            serves = now_s() - ready_s < limits.LEADER_WAIT_S
            if serves is not reported:
                self._api.set_serving(serves)
                reported = serves
            await asyncio.sleep(HEALTH_POLL_S)

    def _check_pepper(self) -> None:
        if not all(self._hasher.knows_pepper_of(each.password) for each in self._member.machine.credentials()):
            raise StartError(
                "SALT (passwords.pepper) differs from the one the stored passwords were hashed with; "
                "every member needs the original value"
            )

    # --- files ---
    def reload(self) -> None:
        """Reload the settings and certificates now, ahead of the next regular check. Every change is logged."""
        log.info("reading_again", settings=self._live.has_file, certificates=self._tls is not None)
        self._live.check_now()
        if self._tls is not None:
            self._tls.check_now()
        if self._redis is not None:
            self._redis.check_now()

    # --- stop ---
    async def stop(self) -> None:
        """Shut down gracefully, so that clients notice only a reconnect (C-6)."""
        for task in self._tasks:
            task.cancel()
        self._is_draining = True
        self._api.set_serving(False)
        status = self._member.status()
        # A removed member cannot forward calls, so its clients must leave at once.
        forward_s = 0.0 if status.removed else self._settings.grpc.drain_s
        ends_s = self._clock.monotonic_s() + forward_s + limits.CALLS_END_S_MAX
        forwarding = asyncio.create_task(asyncio.sleep(forward_s))
        has_yielded = await self._transfer_leadership()
        await forwarding
        failing = asyncio.create_task(self._member.fail_calls_without_leader()) if self._is_started else None
        self._http.close_api_ports()
        await self._api.services.directory.report_all_closed()
        left_s = max(0.0, ends_s - self._clock.monotonic_s())
        amqp = [] if self._amqp is None else [asyncio.create_task(self._drain_amqp())]
        await asyncio.gather(self._http.rest.requests.drain(left_s), self._drain_grpc(left_s, amqp), *amqp)
        await self._api.services.gate.multiplexer.jobs.stop()
        # Meanwhile it may have won an election, or been chosen by a leader with an alarm. A transfer that has just
        # failed is not tried again, unless a long drain lies between.
        if has_yielded or self._clock.monotonic_s() > ends_s:
            await self._transfer_leadership()
        if failing is not None:
            failing.cancel()
        if self._announcing_exit is not None:
            self._announcing_exit.cancel()
        await self._member.stop()
        if self._logging_losses is not None:
            self._logging_losses.cancel()
            # In a single-member cluster, no other member would log the last losses.
            log_loss_counts(self._member.machine.pop_unacked_removal_counts(), self._member.machine.vhost_names())
        await asyncio.gather(*(server.stop() for server in self._http.servers))
        if self._tls is not None:
            self._tls.stop()
        if self._stored_sessions is not None:
            await self._stored_sessions.close()
        self._hasher.close()
        log.info("member_stopped", member=self._member.status().member)

    async def _transfer_leadership(self) -> bool:
        """Transfer leadership if this member has it, and return False if that has failed."""
        if not (self._is_started and self._is_leader()):
            return True
        moved = await self._member.transfer_leadership(deadline_s=limits.HAND_OVER_S_MAX)
        log.info("leadership_handed_over", done=moved)
        return moved

    async def _drain_grpc(self, within_s: float, amqp: list[asyncio.Task[None]]) -> None:
        """Drain gRPC. The only member of a cluster puts that off, so that it does not end before the drain of AMQP.

        Its consumers cannot resume elsewhere, and their leases would expire while it runs on without them.
        """
        longer_s = self._settings.amqp.drain_s - limits.AMQP_DRAIN_S_DEFAULT
        if amqp and longer_s > 0 and self._is_only_member():
            await asyncio.wait(amqp, timeout=longer_s)
        await self._api.drain(within_s)

    def _is_only_member(self) -> bool:
        status = self._member.status()
        return status.role == "leader" and not status.peers

    async def _drain_amqp(self) -> None:
        assert self._amqp is not None
        drain_s = 0.0 if self._member.status().removed else self._settings.amqp.drain_s
        ends_s = self._clock.monotonic_s() + limits.CALLS_END_S_MAX + max(0.0, drain_s - limits.AMQP_DRAIN_S_DEFAULT)
        turns, is_alone = self._settings.amqp.drain_turns, self._is_only_member()
        self._announcing_exit = supervise(self._amqp.majority.announce_exit(), name="exit notice", die=end_process)
        await self._amqp.wait_for_acks(drain_s, turns, is_alone=is_alone, keeps_majority=not is_alone)
        await self._amqp.drain(max(0.0, ends_s - self._clock.monotonic_s()))

    # --- parts ---
    def _build_hasher(self, earlier_peppers: tuple[str, ...]) -> PasswordHasher:
        settings = self._settings
        return PasswordHasher(
            pepper=settings.passwords.pepper.get_secret_value().encode(),
            earlier_peppers=tuple(each.encode() for each in earlier_peppers),
            at_once=memory_budget(settings.limits).max_concurrent_hashes,
            room=self._room,
        )

    def _build_member(self, polls: RecentPolls) -> Member:
        peer_tls = None if self._tls is None else self._tls.peers
        settings = member_settings(self._settings, peer_tls)
        return Member(
            replace(
                settings,
                max_state_version=lambda: self._live.effective.member.max_state_version,
                passing_bytes=self._room.passing_bytes,
            ),
            clock=self._clock,
            on_note=polls.on_note,
            observer=self._metrics,
        )

    def _build_administrator(self, earlier_passwords: tuple[str, ...]) -> FirstAdministrator:
        return FirstAdministrator(
            self._settings.admin,
            earlier_passwords=earlier_passwords,
            hasher=self._hasher,
            cluster=self._member,
            machine=self._member.current_machine,
        )

    def _build_admin_reset(self) -> AdminReset:
        return AdminReset(
            self._member,
            machine=self._member.current_machine,
            hasher=self._hasher,
            file=lambda: reset_file_of(self._live.effective),
        )

    def _build_http_listeners(self) -> HttpListeners:
        return HttpListeners(
            self._live,
            self._api,
            metrics=self._metrics,
            health=self,
            resources=lambda: self._member.resources,
            capacity=self._rest_capacity,
            tls=None if self._tls is None else self._tls.http_context,
        )

    def _register_metric_sources(self) -> None:
        """Register the components whose state the metrics report."""
        self._metrics.watch_member(self._member)
        self._metrics.watch_resumed_consumers(lambda: self._api.services.gate.consumers.resumes)
        self._metrics.watch_consumer_timeouts(self._api.services.gate.consumers.count_near_timeout)
        self._metrics.watch_jobs(self._api.services.gate.multiplexer.jobs.list_jobs)
        self._metrics.watch_consumers(self._api.services.directory.count_local_push_consumers)
        if self._tls is not None:
            self._metrics.watch_tls(self._tls.stores)
        self._metrics.set_grpc_engine(self._api.engine.name, self._api.engine.version)
        self._metrics.watch_token_issuers(lambda: {each.name: not each.problem for each in self._signing_keys})
        turns = self._api.services.streams.turns
        counts = ReadCounts(turns.delivered, turns.missed, turns.skipped)
        self._metrics.watch_streams(counts, self._common.retention_grace_ms)
        self._metrics.watch_settings(self._live)
        if self._amqp is not None:
            self._metrics.watch_amqp(self._amqp.count)

    def _build_definitions_watchers(self) -> tuple[ConfigurationApplier, PasswordDriftCheck]:
        """Read the definitions file. Return the watchers that apply it and compare configured with stored passwords."""
        definitions = load_definitions(self._settings.definitions_file)
        applier = ConfigurationApplier(
            self._member,
            machine=self._member.current_machine,
            settings=self._common,
            definitions=definitions,
            dispatch=self._api.dispatch,
            spare_bytes=lambda: self._member.resources.memory_spare_bytes,
        )
        drift_check = PasswordDriftCheck(
            definitions, leads=self._is_leader, machine=lambda: self._member.machine, hasher=self._hasher
        )
        return applier, drift_check

    def _build_redis_sessions(self) -> "ExternalStoreSessions | None":
        """Return the Redis-backed sessions, or None if sessions are stored in the log."""
        settings = self._settings
        if settings.sessions.store != "redis":
            return None
        from sybline.config.redis_options import ReloadingSessionStore
        from sybline.service.stored_sessions import ExternalStoreSessions  # Imported lazily to save memory.

        self._redis = redis = ReloadingSessionStore(settings)
        self._metrics.watch_session_store(lambda: not redis.store.trouble)
        return ExternalStoreSessions(
            self._redis.store,
            log=self._member,
            machine=self._member.current_machine,
            clock=self._clock,
            cluster_id=settings.member.cluster_id,
            outage_s=settings.sessions.outage_s,
        )

    def _build_api(self, polls: RecentPolls) -> ApiServer:
        settings = self._settings
        return ApiServer(
            self._build_api_context(polls),
            host=settings.listen.host,
            port=settings.listen.grpc_port,
            reflection=settings.grpc.reflection,
            engine=settings.grpc.engine,
            connection_age_s=settings.grpc.connection_age_s,
            credentials=None
            if self._tls is None
            else self._tls.grpc_credentials(is_login=settings.tls.client_login != "none"),
            max_connections=settings.grpc.max_connections,
            reserved_files=self._rest_capacity * count_rest_ports(settings) + self._amqp_capacity,
        )

    def _build_api_context(self, polls: RecentPolls) -> ApiContext:
        settings = self._settings
        return ApiContext(
            default_vhost=self._settings.amqp.virtual_host,
            log=self._member,
            machine=self._member.current_machine,
            cluster_id=settings.member.cluster_id,
            hasher=self._hasher,
            throttle=LoginThrottle(self._clock),
            polls=polls,
            clock=self._clock,
            metrics=self._metrics,
            settings=self._common,
            member_health_info=self._member_info,
            election_s=settings.raft.election_timeout_s,
            first_admin=self._administrator.read,
            earlier_admin_passwords=self._administrator.earlier_passwords,
            has_shared_address=lambda: self._live.effective.grpc.shared_address,
            stored_sessions=self._stored_sessions,
            tokens=self._tokens,
            certificates=build_certificate_reader(settings, self._tls),
            open_snapshot=self._member.open_snapshot,
            body_bytes_max=settings.limits.body_bytes_max,
            disk_headroom=self._member.disk_headroom,
            in_flight=InFlightMemory(memory_budget(settings.limits), self._room),
            # Cap this at the largest `limits.body_bytes_max` that this machine's memory allows.
            refused_request_bytes_max=min(
                limits.REFUSED_REQUEST_BYTES_MAX,
                resource_watermarks(settings.limits).memory_high_bytes // limits.MEMORY_PER_BODY_MIN,
            ),
        )

    def _member_info(self) -> MemberHealthInfo:
        return MemberHealthInfo(
            version=version("sybline"),
            not_ready_because=self.ready(),
            log_bytes=self._member.log_bytes,
            log_live_bytes=self._member.log_live_bytes,
            disk_free_bytes=self._member.resources.disk_free_bytes,
            alarms=tuple(sorted(self._member.resources.alarms)),
            config_sha256=self._live.sha256,
            settings_pending=self._live.pending,
            settings_refused_because=self._live.refusal,
            settings_outweighed=self._list_overridden_settings(),
            session_store_unreachable_because="" if self._redis is None else self._redis.store.trouble,
            issuer_problems=tuple(each.problem for each in self._signing_keys if each.problem),
            grpc_engine=f"{self._api.engine.name} {self._api.engine.version}",
            scrapes=self._metrics.scrapes,
            last_scrape_age_s=self._metrics.last_scrape_age_s,
            certificates=tuple(
                CertificateInUse(each.name, each.expires_in_s, each.ends_soon)
                for each in (() if self._tls is None else self._tls.stores)
            ),
        )

    def _list_overridden_settings(self) -> tuple[str, ...]:
        """Return one sentence for each difference between this member's configuration and the cluster's."""
        problem = self._takeover.problem
        not_applied = (f"definitions_file is not applied: {problem}",) if problem else ()
        return (*self._common.differences(leads=self._is_leader()), *not_applied, *self._given_passwords.differences)

    def _is_leader(self) -> bool:
        return self._member.status().role == "leader"

    def _settings_changed(self, settings: Settings) -> None:
        """Pass reloaded settings to the components that cache them."""
        set_level(settings.log.level)
        self._member.set_watermarks(resource_watermarks(settings.limits))


def _apply_recovery_request(settings: Settings) -> None:
    path = settings.member.recovery_file
    if path is not None:
        apply_recovery_file(path, RealFiles(), settings.member.data_dir, options=journal_options(settings))
