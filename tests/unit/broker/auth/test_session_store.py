"""The session store against real Redis over TLS: standalone, Sentinel and Redis Cluster."""

import asyncio
import itertools
import re
import socket
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import pytest
from redis.asyncio import Redis

from sybline.auth import session_store
from sybline.auth.session_store import SessionStore, StoredSession, StoreOptions, StoreUnreachable
from tests.support.certificates import Authority, write_material
from tests.support.ports import free_port
from tests.support.redis_server import RedisServer
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow

TOKEN = b"#" * 32
SESSION = StoredSession(TOKEN, "ann", b"random", 1, "cluster", 2)
KEEP_MS = 3_600_000  # longer than any test
RECOVERS_S = 240.0  # Redis may look for a new master several times on a busy machine
LOGINS = 20  # at a time
HOST = "Localhost"  # the package `redis` replaces `localhost` by its address, for which no certificate is valid here
PAGE = (ROOT / "docs/operations/redis.md").read_text(encoding="utf-8")
RIGHTS, SENTINEL_RIGHTS = re.findall(r"^ACL SETUSER [^+]*(.*)$", PAGE, flags=re.MULTILINE)


def named(*servers: RedisServer) -> tuple[tuple[str, int], ...]:
    """Return addresses that the certificate of the servers is valid for."""
    return tuple((HOST, server.port) for server in servers)


def session_of(token: bytes) -> StoredSession:
    return msgspec.structs.replace(SESSION, token_hash=token)


class Tls:
    """Certificates of a private CA: one for all servers, which is valid for HOST only, and one for their clients."""

    def __init__(self, directory: Path) -> None:
        ca = Authority()
        self.servers = write_material(directory / "servers", ca.issue(hosts=[HOST]), ca)
        self.client = client = write_material(directory / "client", ca.issue(), ca)
        files = {"cert_file": client.certificate, "key_file": client.key}
        self.options: dict[str, Any] = {"has_tls": True, "ca": client.trusted.read_text(), **files}

    def connect(self, server: RedisServer, **options: Any) -> Redis:
        """Return a direct client of one Redis server."""
        files = {"ssl_ca_certs": self.client.trusted, "ssl_certfile": self.client.certificate}
        return Redis(host=HOST, port=server.port, ssl=True, ssl_keyfile=self.client.key, **files, **options)

    async def redis_cli(self, *arguments: str) -> str:
        """Run redis-cli, and return what it printed."""
        files = ("--cacert", self.client.trusted, "--cert", self.client.certificate, "--key", self.client.key)
        process = await asyncio.create_subprocess_exec(
            "redis-cli", "--tls", *files, *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        output, _ = await asyncio.wait_for(process.communicate(), RECOVERS_S)
        assert process.returncode == 0, output.decode()
        return output.decode().strip()


@pytest.fixture
def tls(tmp_path: Path) -> Tls:
    return Tls(tmp_path / "tls")


@contextmanager
def running(*servers: RedisServer) -> Iterator[None]:
    try:
        for server in servers:
            server.start()
        yield
    finally:
        for server in servers:
            server.stop()


@asynccontextmanager
async def opened(options: StoreOptions) -> AsyncIterator[SessionStore]:
    store = SessionStore(options)
    try:
        yield store
    finally:
        await store.close()


async def until_stored(store: SessionStore, token: bytes) -> None:
    """Store a token once the store answers again."""
    async with asyncio.timeout(RECOVERS_S):
        while True:
            try:
                assert await store.put(session_of(token), keep_ms=KEEP_MS)
                return
            except StoreUnreachable:
                await asyncio.sleep(0.05)


@pytest.mark.usefixtures("redis_has_time")
async def test_redis_works_with_mutual_tls_a_private_ca_and_a_restricted_user(tmp_path: Path, tls: Tls) -> None:
    rights = f"user sybline on >secret ~r:session:* {RIGHTS}"
    server = RedisServer(tmp_path / "redis", ("user default off", rights), tls=tls.servers)
    right = StoreOptions("single", named(server), "r", 2, username="sybline", password="secret", **tls.options)
    with running(server):
        async with opened(right) as store:
            assert await store.put(SESSION, keep_ms=KEEP_MS)
            assert await store.get(TOKEN) == SESSION
            assert not await store.put(session_of(b"+" * 32), keep_ms=KEEP_MS, only_existing=True)
            await store.delete(TOKEN)
            assert await store.get(TOKEN) is None
            await store.check_health()  # which needs no other rights
            assert not store.trouble
        wrong = (
            replace(right, password="wrong"),
            replace(right, realm="another"),  # the user has no rights there
            replace(right, ca=Authority().pem.decode()),
            replace(right, cert_file=None, key_file=None),
            replace(right, has_tls=False),
            replace(right, mode="cluster"),  # it is none
        )
        assert await asyncio.gather(*map(_is_refused, wrong)) == [True] * len(wrong)


async def _is_refused(options: StoreOptions) -> bool:
    async with opened(options) as store:
        with pytest.raises(StoreUnreachable):
            await store.get(TOKEN)
        assert store.trouble
    return True


@pytest.mark.usefixtures("redis_has_time")
async def test_lookup_never_returns_the_session_of_another_token(tmp_path: Path) -> None:
    """This could happen with a mismatched reply after a cancelled call, or with a copied key."""
    server = RedisServer(tmp_path)
    with running(server):
        async with opened(StoreOptions("single", (server.address,), "r")) as store:
            await store.put(SESSION, keep_ms=KEEP_MS)
            async with Redis(host="127.0.0.1", port=server.port) as direct:
                assert await direct.copy(f"r:session:{TOKEN.hex()}", f"r:session:{b'+'.hex()}")
            with pytest.raises(StoreUnreachable, match="another token"):
                await store.get(b"+")


@pytest.mark.usefixtures("redis_has_time")
async def test_reply_to_a_cancelled_call_never_reaches_another_call(tmp_path: Path) -> None:
    server = RedisServer(tmp_path)
    tokens = [bytes([number]) * 32 for number in range(200)]
    with running(server):
        async with opened(StoreOptions("single", (server.address,), "r")) as store:
            for token in tokens:
                await store.put(session_of(token), keep_ms=KEEP_MS)
            for turns in range(0, 20, 4):
                asked = [asyncio.create_task(store.get(token)) for token in tokens]
                for _ in range(turns):
                    await asyncio.sleep(0)
                for task in asked[::2]:
                    task.cancel()
                answers = await asyncio.gather(*asked[1::2])
                assert answers == list(map(session_of, tokens[1::2]))
                await asyncio.gather(*asked[::2], return_exceptions=True)


async def test_unresponsive_server_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_store, "ANSWER_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with opened(StoreOptions("single", (silent.getsockname(),), "r")) as store:
            async with asyncio.timeout(RECOVERS_S):  # without a bound, it would never end
                with pytest.raises(StoreUnreachable):
                    await store.get(TOKEN)


async def _log_in_until(ended: asyncio.Event, store: SessionStore, first: bytes) -> None:
    """Store and read back sessions in a loop. Redis may be unavailable, but no reply may be wrong."""
    for number in itertools.count():
        if ended.is_set():
            return
        session = session_of(first + number.to_bytes(31, "big"))
        with suppress(StoreUnreachable):
            assert await store.put(session, keep_ms=KEEP_MS)
            assert await store.get(session.token_hash) in (session, None)  # a failover may lose the latest writes
        await asyncio.sleep(0.01)


@asynccontextmanager
async def logins(store: SessionStore) -> AsyncIterator[None]:
    """Run LOGINS concurrent login loops for the duration of the block."""
    ended = asyncio.Event()
    load = [asyncio.create_task(_log_in_until(ended, store, bytes([number]))) for number in range(LOGINS)]
    try:
        yield
    finally:
        ended.set()
        await asyncio.gather(*load)


async def test_store_follows_a_sentinel_failover(tmp_path: Path, tls: Tls, monkeypatch: pytest.MonkeyPatch) -> None:
    member = f"user sybline on >member ~r:session:* {RIGHTS}"
    lines = ("requirepass secret", "masterauth secret", f"replica-announce-ip {HOST}", member)
    first = RedisServer(tmp_path / "first", lines, tls=tls.servers)
    second = RedisServer(tmp_path / "second", (*lines, f"replicaof {HOST} {first.port}"), tls=tls.servers)
    sentinels = [
        RedisServer(
            tmp_path / f"sentinel-{number}",
            (
                f"user watcher on >sentinel-password {SENTINEL_RIGHTS}",
                "sentinel resolve-hostnames yes",
                "sentinel announce-hostnames yes",
                f"sentinel monitor sessions {HOST} {first.port} 2",
                "sentinel auth-pass sessions secret",
                "sentinel down-after-milliseconds sessions 2000",
                "sentinel failover-timeout sessions 3000",
            ),
            sentinel=True,
            tls=tls.servers,
        )
        for number in range(3)
    ]
    options = StoreOptions(
        "sentinel",
        named(*sentinels),
        "r",
        username="sybline",
        password="member",
        master_name="sessions",
        sentinel_username="watcher",
        sentinel_password="sentinel-password",
        **tls.options,
    )
    with running(first, second, *sentinels):
        async with opened(options) as store, tls.connect(second, password="secret") as replica:
            async with asyncio.timeout(RECOVERS_S):
                while not await replica.exists(f"r:session:{TOKEN.hex()}"):
                    await until_stored(store, TOKEN)  # again, because a pause may cost the first server its place
                    await asyncio.sleep(0.05)
                for sentinel in sentinels:  # each has to know the replica and the other two before it can act
                    async with tls.connect(sentinel) as asked:
                        while True:
                            [known] = (await asked.sentinel_masters()).values()
                            if (known["num-slaves"], known["num-other-sentinels"]) == (1, 2):
                                break
                            await asyncio.sleep(0.05)
            async with logins(store):
                await until_stored(store, b"-" * 32)
                sentinels[0].stop()  # as on the same machine
                first.stop()
                await until_stored(store, b"+" * 32)
            assert len(set(store._sentinels)) == len(sentinels), "a Sentinel is no longer asked"
            await until_stored(store, b"+" * 32)
            monkeypatch.setattr(session_store, "ANSWER_S", RECOVERS_S)
            assert await store.get(TOKEN) == SESSION
            assert (await replica.info("replication"))["role"] == "master"


async def until_topology_converges(tls: Tls, nodes: list[RedisServer]) -> None:
    """Wait until all nodes of a Redis Cluster agree on each node's master and slots, which they learn by gossip."""

    async def topology(node: RedisServer) -> frozenset[tuple[str, ...]]:
        lines = (await tls.redis_cli("-p", str(node.port), "cluster", "nodes")).splitlines()
        return frozenset((fields[0], fields[3], *fields[8:]) for fields in map(str.split, lines))

    async with asyncio.timeout(RECOVERS_S):
        while True:
            if len({await topology(node) for node in nodes}) == 1:
                return
            await asyncio.sleep(0.1)


@pytest.mark.usefixtures("redis_has_time")
async def test_store_survives_slot_migration_and_failover_in_a_redis_cluster(tmp_path: Path, tls: Tls) -> None:
    nodes = [
        RedisServer(
            tmp_path / str(number),
            (
                f"cluster-port {free_port()}",
                "cluster-enabled yes",
                f"cluster-announce-hostname {HOST}",
                "cluster-preferred-endpoint-type hostname",
                "repl-diskless-sync-delay 0",
                f"user sybline on >secret ~r:session:* {RIGHTS}",
            ),
            tls=tls.servers,
        )
        for number in range(6)
    ]
    addresses = [f"127.0.0.1:{node.port}" for node in nodes]
    tokens = [bytes([number]) * 32 for number in range(250)]
    options = StoreOptions("cluster", named(*nodes[:2]), "r", username="sybline", password="secret", **tls.options)
    with running(*nodes):
        await tls.redis_cli("--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes")
        async with opened(options) as store:
            for token in tokens:
                await until_stored(store, token)
            first, second = [await tls.redis_cli("-p", str(node.port), "cluster", "myid") for node in nodes[:2]]
            moving = ("--cluster-from", first, "--cluster-to", second, "--cluster-slots", "300", "--cluster-yes")
            await tls.redis_cli("--cluster", "reshard", addresses[0], *moving)
            assert [await store.get(token) for token in tokens] == list(map(session_of, tokens))
            for node in nodes[:3]:  # the health check notices each single primary that is full
                await tls.redis_cli("-p", str(node.port), "config", "set", "maxmemory", "1")
                store.trouble = ""
                await store.check_health()
                assert "maxmemory" in store.trouble
                await tls.redis_cli("-p", str(node.port), "config", "set", "maxmemory", "0")
            # A promoted replica claims only the slots that it knows of. Any other would keep the cluster down for good.
            await until_topology_converges(tls, nodes)
            # A replica takes over only if it has had its master's data.
            assert await tls.redis_cli("-p", str(nodes[1].port), "wait", "1", "100000") == "1"
            for node in nodes:  # not before: a node that pauses for so long loses its slots
                await tls.redis_cli("-p", str(node.port), "config", "set", "cluster-node-timeout", "3000")
            nodes[1].stop()
            for token in tokens:
                await until_stored(store, token)


class Endpoint:
    """An address whose new connections go to `target`, as with a Service or a DNS name."""

    def __init__(self, target: RedisServer) -> None:
        self.target = target
        self._relays: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> "Endpoint":
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.address = self._server.sockets[0].getsockname()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        await asyncio.wait_for(asyncio.gather(*self._relays), HANG_S)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._relays.append(asyncio.create_task(self._relay(reader, writer)))

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            with suppress(ConnectionError):
                while data := await source.read(65_536):
                    sink.write(data)
            sink.close()

        with closing(writer), suppress(ConnectionError):
            from_target, to_target = await asyncio.open_connection(*self.target.address)
            await asyncio.gather(copy(reader, to_target), copy(from_target, writer))


async def command(server: RedisServer, *words: object) -> Any:
    async with Redis(host="127.0.0.1", port=server.port, single_connection_client=True) as direct:
        return await direct.execute_command(*words)


async def until_healthy(store: SessionStore) -> None:
    async with asyncio.timeout(RECOVERS_S):
        await store.check_health()
        while store.trouble:
            await asyncio.sleep(0.05)
            await store.check_health()


@pytest.mark.usefixtures("redis_has_time")
async def test_first_write_succeeds_after_the_redis_endpoint_fails_over_to_a_new_primary(tmp_path: Path) -> None:
    old, new = RedisServer(tmp_path / "old"), RedisServer(tmp_path / "new")
    with running(old, new):
        async with Endpoint(old) as endpoint, opened(StoreOptions("single", (endpoint.address,), "r")) as store:
            await store.check_health()
            await command(old, "replicaof", *new.address)
            endpoint.target = new
            assert await store.put(SESSION, keep_ms=KEEP_MS)
            assert await command(new, "exists", f"r:session:{TOKEN.hex()}")


@pytest.mark.usefixtures("redis_has_time")
@pytest.mark.parametrize(
    ("harm", "repair", "error"),
    [
        ("config set maxmemory 1", "config set maxmemory 0", "maxmemory"),
        ("config set min-replicas-to-write 1", "config set min-replicas-to-write 0", "replicas"),
        ("acl setuser default -set", "acl setuser default +set", "'set'"),
        ("acl setuser default -del", "acl setuser default +del", "'del'"),
    ],
)
async def test_a_redis_that_serves_only_reads_is_unhealthy(tmp_path: Path, harm: str, repair: str, error: str) -> None:
    server = RedisServer(tmp_path)
    with running(server):
        async with opened(StoreOptions("single", (server.address,), "r")) as store:
            await store.put(SESSION, keep_ms=KEEP_MS)
            await command(server, *harm.split())
            for _ in range(2):
                await store.check_health()
                assert error in store.trouble
                with suppress(StoreUnreachable):
                    await store.put(SESSION, keep_ms=KEEP_MS)
                assert await store.get(TOKEN) == SESSION
                assert error in store.trouble
            await command(server, *repair.split())
            await until_healthy(store)
            assert await command(server, "dbsize") == 1


def cluster_node(directory: Path) -> RedisServer:
    user = f"user sybline on >secret ~r:session:* {RIGHTS}"
    return RedisServer(directory, (f"cluster-port {free_port()}", "cluster-enabled yes", user))


def cluster_options(address: tuple[str, int]) -> StoreOptions:
    return StoreOptions("cluster", (address,), "r", username="sybline", password="secret")


async def test_store_reconnects_through_the_seed_address_after_all_redis_cluster_nodes_change_address(
    tmp_path: Path,
) -> None:
    old, new = cluster_node(tmp_path / "old"), cluster_node(tmp_path / "new")
    with running(old, new):
        for node in (old, new):
            await command(node, "cluster", "addslotsrange", 0, 16_383)
        async with Endpoint(old) as endpoint, opened(cluster_options(endpoint.address)) as store:
            await until_healthy(store)
            old.stop()
            endpoint.target = new
            await until_healthy(store)
            await until_stored(store, TOKEN)


@pytest.mark.usefixtures("redis_has_time")
async def test_documented_redis_acl_allows_a_write_to_a_migrating_hash_slot(tmp_path: Path) -> None:
    source, target = cluster_node(tmp_path / "source"), cluster_node(tmp_path / "target")
    with running(source, target):
        slot = await command(source, "cluster", "keyslot", f"r:session:{TOKEN.hex()}")
        await command(source, "cluster", "addslotsrange", 0, 16_382)
        await command(target, "cluster", "addslots", 16_383)
        setting = await command(target, "config", "get", "cluster-port")  # With RESP2, it is a list.
        bus_port = setting[b"cluster-port"] if isinstance(setting, dict) else setting[1]
        await command(source, "cluster", "meet", *target.address, bus_port)
        async with asyncio.timeout(RECOVERS_S):
            for node in (source, target):
                while b"cluster_state:ok" not in await command(node, "cluster", "info"):
                    await asyncio.sleep(0.05)
        for node, state, other in ((target, "importing", source), (source, "migrating", target)):
            await command(node, "cluster", "setslot", slot, state, await command(other, "cluster", "myid"))
        async with opened(cluster_options(source.address)) as store:
            assert await store.put(SESSION, keep_ms=KEEP_MS)
        assert await command(target, "dbsize") == 1


@pytest.mark.usefixtures("redis_has_time")
async def test_connections_share_one_tls_context(tmp_path: Path, tls: Tls, monkeypatch: pytest.MonkeyPatch) -> None:
    server = RedisServer(tmp_path / "redis", tls=tls.servers)
    with running(server):
        async with opened(StoreOptions("single", named(server), "r", **tls.options)) as store:
            monkeypatch.delattr(ssl, "create_default_context")
            assert await asyncio.gather(*(store.get(bytes([number])) for number in range(64))) == [None] * 64


@pytest.mark.usefixtures("redis_has_time")
async def test_errors_contain_no_password() -> None:
    async def echo_arguments(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        while await reader.read(4096):  # as Redis 5 answers HELLO, and a proxy any command that it lacks:
            writer.write(b"-ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, `ann`, `hunter2`, \r\n")

    writers: list[asyncio.StreamWriter] = []
    server = await asyncio.start_server(echo_arguments, "127.0.0.1", 0)
    with closing(server), socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # and does not listen
        for options, error in (
            (StoreOptions("single", (server.sockets[0].getsockname(),), "r", password="hunter2"), "unknown command"),
            (StoreOptions("sentinel", (unused.getsockname(),), "r", sentinel_password="hunter2"), "No master"),
        ):
            async with opened(options) as store:
                await store.check_health()
                assert error in store.trouble
                assert "hunter2" not in store.trouble
    for writer in writers:
        writer.close()
