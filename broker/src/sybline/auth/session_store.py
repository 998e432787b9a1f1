"""Stores sessions in Redis, with one expiring key per token hash.

Every command uses a single key, so it works with Redis Cluster. The `redis` package finds the primary, reconnects and
retries. This module adds a timeout, and rediscovers the nodes from the configured addresses after a failure.
Revocations are stored in the Raft log instead (ADR-0011), because Redis may lose its latest writes.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal

import msgspec
import structlog
from redis.asyncio import Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import Sentinel
from redis.backoff import ExponentialWithJitterBackoff, NoBackoff
from redis.exceptions import ReadOnlyError, RedisClusterException, RedisError, ResponseError

from sybline.tls.outgoing import outgoing_context

log = structlog.get_logger(__name__)

ANSWER_S: Final = 2.0  # The timeout of one command, including retries.
_SOCKET_S: Final = 0.8
_RETRIES: Final = 3
_AWAY_S: Final = 0.5  # After a failure, commands fail fast for this long instead of timing out one by one.
_CONNECTIONS_MAX: Final = 32
_PROBE_MS: Final = 10_000  # The TTL of a health check's key, in case the check cannot delete it.
_PROBE_KEYS_MAX: Final = 1_000  # How many keys to try to find one for each primary of a Redis Cluster.
_ERRORS: Final = (RedisError, RedisClusterException, OSError)  # TimeoutError is an OSError.


class StoreUnreachable(Exception):
    """Redis did not confirm a command. It may still have executed it."""


class StoredSession(msgspec.Struct, frozen=True, array_like=True):
    """The session record that Redis stores for one token. Later releases may append fields."""

    token_hash: bytes  # The same hash as in the key.
    user: str
    random: bytes  # The random part of the consumer id, shared by all tokens of a session.
    began_ms: int  # The log time of the session's first login, in the cluster that verified the password.
    cluster: str  # The id of that cluster.
    ends_ms: int  # The log time at which the token expires.
    earlier: bytes = b""  # The hash of the token that this one resumed (S-6).
    later: bytes = b""  # The hash of the token that resumed this one.


@dataclass(frozen=True, slots=True)
class StoreOptions:
    """The connection options for Redis."""

    mode: Literal["single", "sentinel", "cluster"]
    addresses: tuple[tuple[str, int], ...]
    realm: str  # Clusters with the same realm accept each other's sessions.
    database: int = 0
    username: str = ""
    password: str = field(default="", repr=False)
    master_name: str = ""
    sentinel_username: str = ""
    sentinel_password: str = field(default="", repr=False)
    has_tls: bool = False
    ca: str = ""  # PEM. If empty, only the system's CAs are trusted.
    cert_file: Path | None = None
    key_file: Path | None = None


def tls_context(options: StoreOptions) -> ssl.SSLContext | None:
    """Return the TLS context that all connections share, or None without TLS.

    Loading the system's CAs takes about 50 ms, so a running member calls this in a thread.

    Raises:
        OSError: the client certificate or its key cannot be used.
    """
    if not options.has_tls:
        return None
    context = outgoing_context()
    if options.ca:
        context.load_verify_locations(cadata=options.ca)
    if options.cert_file is not None:
        context.load_cert_chain(options.cert_file, options.key_file)
    return context


class SessionStore:
    """Stores the sessions of one realm in Redis. A realm is a key prefix; clusters in it share their sessions."""

    def __init__(self, options: StoreOptions, tls: ssl.SSLContext | None = None) -> None:
        """Connect lazily, so that a member can start without Redis.

        `tls` is the result of `tls_context`, if the caller already has it.
        """
        self._prefix = f"{options.realm}:session:"
        self._options = options
        self._tls = tls or tls_context(options)
        self._redis, self._sentinels = _build_clients(options, self._tls)
        # The client fails, instead of waiting, when its pool is exhausted.
        self._connections = asyncio.Semaphore(_CONNECTIONS_MAX)
        self._running: set[asyncio.Future[None]] = set()  # One per command, done when the command ends.
        self._away_until_s = 0.0
        self.trouble = ""  # The last error since a health check passed, or "".

    async def get(self, token_hash: bytes) -> StoredSession | None:
        """Return the session of a token, or None if the token does not exist.

        Raises:
            StoreUnreachable: Redis did not respond.
        """
        raw = await self._execute(lambda: self._redis.get(self._key(token_hash)))
        if raw is None:
            return None
        try:
            session = msgspec.msgpack.decode(raw, type=StoredSession)
        except msgspec.DecodeError:
            log.exception("session_not_readable", advice="another program seems to write to this realm")
            return None
        if session.token_hash != token_hash:  # A token must never open another token's session.
            log.error("session_of_another_token", advice="do not copy keys of Redis; otherwise report this")
            raise StoreUnreachable("Redis returned the session of another token")
        return session

    async def put(self, session: StoredSession, *, keep_ms: int, only_existing: bool = False) -> bool:
        """Store a token for `keep_ms`, and return whether it was stored. `only_existing` never creates a key.

        Raises:
            StoreUnreachable: Redis did not respond.
        """
        raw = msgspec.msgpack.encode(session)
        key = self._key(session.token_hash)
        return bool(await self._execute(lambda: self._redis.set(key, raw, px=max(1, keep_ms), xx=only_existing)))

    async def delete(self, token_hash: bytes) -> None:
        """Delete a token.

        Raises:
            StoreUnreachable: Redis did not respond.
        """
        await self._execute(lambda: self._redis.delete(self._key(token_hash)))

    async def check_health(self) -> None:
        """Check that every Redis primary can write, read and delete a key.

        Only this check clears the last error (`trouble`), because a Redis that serves reads may still reject writes.
        """
        is_healthy = (bool(self.trouble) and await self._rediscover_nodes()) or await self._is_healthy(self._redis)
        if is_healthy and self.trouble:
            self.trouble = ""
            log.info("session_store_reached_again")

    async def _rediscover_nodes(self) -> bool:
        """Reconnect from the configured Redis addresses, and return whether the new client replaced the current client.

        The nodes that the current client discovered may all be gone. But the configured addresses may be stale too, so
        the new client is used only if it passes the health check.
        """
        redis, sentinels = _build_clients(self._options, self._tls)
        try:
            if await self._is_healthy(redis):
                await self._switch_client(redis, sentinels)
        finally:
            if self._redis is not redis:
                await _close_clients((redis, *sentinels))
        return self._redis is redis

    async def _is_healthy(self, redis: Any) -> bool:
        """Return whether each primary executes the commands that sessions need."""

        async def probe(key: str) -> None:
            await redis.set(key, b"", px=_PROBE_MS)
            await redis.get(key)
            await redis.delete(key)

        async def probe_all() -> None:
            keys = await self._probe_keys(redis)
            for error in await asyncio.gather(*map(probe, keys), return_exceptions=True):
                if error is not None:
                    raise error

        try:
            await self._execute_with_timeout(probe_all)
        except StoreUnreachable:
            return False
        return True

    async def _probe_keys(self, redis: Any) -> list[str]:
        """Return one health-check key per Redis primary. They cannot collide with session keys, which end in hex."""
        keys = (f"{self._prefix}health:{number}" for number in range(_PROBE_KEYS_MAX))
        if self._options.mode != "cluster":
            return [next(keys)]
        await redis.initialize()
        primaries = len(redis.get_primaries())
        by_primary: dict[str, str] = {}
        for key in keys:
            by_primary.setdefault(redis.get_node_from_key(key).name, key)
            if len(by_primary) == primaries:
                break
        return list(by_primary.values())

    async def reconnect(self, options: StoreOptions, tls: ssl.SSLContext | None) -> None:
        """Use new connections with other options. `tls` is the result of `tls_context` for them."""
        self._options, self._tls = options, tls
        await self._switch_client(*_build_clients(options, tls))

    async def _switch_client(self, redis: Any, sentinels: list[Any]) -> None:
        """Use another client, and close the old one once its commands have finished."""
        old = (self._redis, *self._sentinels)
        self._redis, self._sentinels = redis, sentinels
        self._away_until_s = 0.0
        try:
            if self._running:
                await asyncio.wait(self._running)  # Each has a timeout.
        finally:
            await _close_clients(old)

    async def close(self) -> None:
        """Close all connections."""
        await _close_clients((self._redis, *self._sentinels))

    def _key(self, token_hash: bytes) -> str:
        return self._prefix + token_hash.hex()

    async def _execute[Result](self, command: Callable[[], Awaitable[Result]]) -> Result:
        now_s = asyncio.get_running_loop().time
        if now_s() < self._away_until_s:
            raise StoreUnreachable("backing off, because a recent request to Redis failed")
        try:
            return await self._execute_with_timeout(command)
        except StoreUnreachable as error:
            if not isinstance(error.__cause__, ResponseError):  # A rejected write must not stop the reads.
                self._away_until_s = now_s() + _AWAY_S
            raise

    async def _execute_with_timeout[Result](self, command: Callable[[], Awaitable[Result]]) -> Result:
        running: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._running.add(running)
        try:
            async with asyncio.timeout(ANSWER_S), self._connections:
                return await command()
        except _ERRORS as error:
            if not self.trouble:
                log.warning("session_store_unreachable", error=_describe_error(error))
            self.trouble = _describe_error(error)
            raise StoreUnreachable(self.trouble) from error
        finally:
            self._running.remove(running)
            running.set_result(None)


class _SerializedSentinel(Sentinel):
    """A Sentinel client that runs one master discovery at a time, to avoid a race in the `redis` package.

    Each discovery swaps the responding Sentinel to the front of a shared list. While a Sentinel is down, concurrent
    swaps can overwrite other entries, and those Sentinels are never queried again.
    """

    def __init__(self, addresses: Iterable[tuple[str, int]], **options: Any) -> None:
        super().__init__(addresses, **options)
        self._discovery_lock = asyncio.Lock()

    async def discover_master(self, service_name: str) -> Any:
        async with self._discovery_lock:
            return await super().discover_master(service_name)


def _describe_error(error: Exception) -> str:
    # Redis 5 does not know HELLO, and echoes its arguments in the error. One of them is the password.
    text = str(error).partition(", with args beginning with")[0]
    return text or f"no response within {ANSWER_S:g} s"


async def _close_clients(clients: Iterable[Any]) -> None:
    for each in clients:
        await each.aclose()


def _build_clients(options: StoreOptions, tls: ssl.SSLContext | None) -> tuple[Any, list[Any]]:
    """Return the main Redis client and the Sentinel clients. They are typed Any for lack of a common base class."""
    transport: dict[str, Any] = {"socket_timeout": _SOCKET_S, "socket_connect_timeout": _SOCKET_S}
    if tls is not None:
        transport["ssl"] = True
    common: dict[str, Any] = {
        "username": options.username or None,
        "password": options.password or None,
        "health_check_interval": 15,
        "max_connections": _CONNECTIONS_MAX,
        "retry": Retry(ExponentialWithJitterBackoff(cap=0.3, base=0.02), _RETRIES),
        **transport,
    }
    redis: Any
    sentinels: list[Any] = []
    if options.mode == "cluster":
        redis = RedisCluster(startup_nodes=[ClusterNode(host, port) for host, port in options.addresses], **common)
        pools = list(redis.nodes_manager.startup_nodes.values())
        if tls is not None:  # for the nodes that the client discovers
            defaults = redis.nodes_manager.connection_kwargs
            defaults["connection_class"] = _with_shared_tls(tls, defaults["connection_class"])
    elif options.mode == "sentinel":
        sentinel_own = {
            "username": options.sentinel_username or None,
            "password": options.sentinel_password or None,
            "retry": Retry(NoBackoff(), 0),  # Try the next Sentinel instead, because ANSWER_S is short.
            **transport,
        }
        sentinel: Any = _SerializedSentinel(options.addresses, sentinel_kwargs=sentinel_own)
        redis, sentinels = sentinel.master_for(options.master_name, db=options.database, **common), sentinel.sentinels
        pools = [client.connection_pool for client in (redis, *sentinels)]
    else:
        ((host, port),) = options.addresses
        # After a failover the old primary rejects writes. A retry reconnects, and so follows the address.
        redis = Redis(host=host, port=port, db=options.database, retry_on_error=[ReadOnlyError], **common)
        pools = [redis.connection_pool]
    if tls is not None:
        for pool in pools:
            pool.connection_class = _with_shared_tls(tls, pool.connection_class)
    return redis, sentinels


def _with_shared_tls(tls: ssl.SSLContext, connection_class: Any) -> Any:
    """Subclass `connection_class` to reuse one TLS context. `redis` would otherwise build one per connection."""

    class SharedTlsConnection(connection_class):  # type: ignore[misc]  # one of several classes of redis
        def __init__(self, **options: Any) -> None:
            super().__init__(**options)
            self.ssl_context.context = tls

    return SharedTlsConnection
