"""The table of sessions and their tokens. The command handlers are in `login`.

A session is one consumer identity and can have several tokens. Only the SHA-256 of a token is stored, so a lookup leaks
nothing through timing.
"""

from array import array
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterator
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import ClassVar, Final

from msgspec import msgpack, structs

from sybline import limits
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import ClientIdentity, ConnectionInfo, VerifiedLogin
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.versions import IDENTITY_LOGINS, SUSPECTS, Stored, without_trailing_defaults
from sybline.state_machine.vhosts.names import account_of
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

USE_GRAIN_MS: Final = 1_000  # The use of a busy session is recorded at this interval.
_NEVER_MS: Final = 2**64
_STALE_DUES: Final = 1024
_SESSIONS_PER_PAGE: Final = 256
_END_REASONS_MAX: Final = 10_000  # A connection reads its own within seconds.


class WorkerLink(Stored, frozen=True):
    """What the search for a poison message knows about a consumer and its worker (N-11)."""

    worker: bytes = b""  # It is empty if that is the session's parent, or else the session itself.
    shares_loss: bool = False  # A consumer of the worker was lost while the worker had several messages.
    reserved_for: int = 0  # The number of the queue in which it has last awaited or got a suspect that runs alone.
    reserved_until_ms: int = 0


_NO_LINK: Final = WorkerLink()


class SessionsPage(Stored, frozen=True):
    """Sessions in creation order, stored as columns because that is quick to write."""

    consumers: list[bytes]
    users: list[str]
    dues: list[int]
    token_counts: list[int]
    token_hashes: list[bytes]  # Grouped by session, oldest first.
    token_ends: list[int]
    uses: bytes = b""  # When each session was last used. It is empty if unknown.
    connections: tuple[tuple[bytes, ConnectionInfo], ...] = ()  # By consumer.
    parents: tuple[tuple[bytes, bytes], ...] = ()  # By consumer.
    vhosts: tuple[tuple[bytes, int], ...] = ()  # By consumer, for the connections outside the default one.
    logins: tuple[tuple[bytes, tuple[VerifiedLogin, int]], ...] = ()  # By consumer, each with its deadline.
    links: tuple[tuple[bytes, WorkerLink], ...] = ()  # By consumer.
    fields_since: ClassVar = {
        "uses": 2,
        "connections": 3,
        "parents": 3,
        "vhosts": 4,
        "logins": IDENTITY_LOGINS,
        "links": SUSPECTS,
    }


class Session:
    """A client's session. It starts with a login, and later logins can resume it with new tokens."""

    __slots__ = (
        "connection",
        "consumer",
        "deadline_ms",
        "due_ms",
        "link",
        "live_until_ms",
        "login",
        "parent",
        "tokens",
        "used_ms",
        "user",
        "vhost",
    )

    def __init__(
        self, user: str, consumer: bytes, connection: ConnectionInfo | None, parent: bytes, vhost: int
    ) -> None:
        self.user = user
        self.vhost = vhost  # That of its connection. Any other session acts wherever its calls say.
        self.parent = parent  # For a consumer of a connection or of an identity, the session that it ends with.
        self.connection = connection  # If it is set, the session lasts as long as its member process renews it (S-13).
        self.consumer = consumer
        self.tokens: dict[bytes, int] = {}  # Maps a token's SHA-256 to its expiry in log time, oldest first.
        self.live_until_ms = 0  # When the last token expires.
        self.login: VerifiedLogin | None = None  # It is set unless a password has opened the session.
        self.deadline_ms = _NEVER_MS  # When `login` expires. No token outlasts it (J-3).
        self.used_ms = 0  # The time of its last command, within USE_GRAIN_MS, or 0 if unknown.
        self.due_ms = 0  # No later than the next expiry of a token or of the session.
        self.link = _NO_LINK

    @property
    def worker(self) -> bytes:
        """The id that all consumers of one client process share."""
        return self.link.worker or self.parent or self.consumer

    @property
    def ends_ms(self) -> int:
        """When the session is deleted unless a login resumes it (S-4), or 0 (at once) if it has no tokens."""
        return min(self.live_until_ms + limits.RESUME_WINDOW_MS, self.deadline_ms) if self.tokens else 0

    def next_expiry_ms(self, now_ms: int) -> int:
        """Return when the next token expires or, if none is left, when the session does."""
        return min((until_ms for until_ms in self.tokens.values() if until_ms > now_ms), default=self.ends_ms)


class Sessions:
    """All sessions, by consumer, by token and by user."""

    __slots__ = (
        "_by_consumer",
        "_by_identity",
        "_by_token",
        "_by_user",
        "_by_worker",
        "_children",
        "_connected",
        "_dues",
        "_rows",
        "connection_counts",
        "end_reasons",
        "get",
        "reserved_workers",
    )

    def __init__(self) -> None:
        self._rows: Table[bytes, Session] = Table(_SESSIONS_PER_PAGE, _encode)
        self._by_consumer: dict[bytes, Session] = {}  # Every command looks its caller up, which is slower in a Table.
        # Returns the session of a consumer, live or within its resume window. A method would cost every message.
        self.get: Callable[[bytes], Session | None] = self._by_consumer.get
        self._by_identity: dict[ClientIdentity, dict[bytes, Session]] = {}
        self._by_token: dict[bytes, Session] = {}
        self._by_user: dict[str, dict[bytes, Session]] = {}  # By account.
        self._by_worker: dict[bytes, dict[bytes, Session]] = {}  # Without the sessions that are their own worker.
        # It spares other workers a check. It has stale entries, which differ between members.
        self.reserved_workers: set[bytes] = set()
        self._connected: dict[bytes, dict[bytes, Session]] = {}  # The sessions of connections, by member process.
        self._children: dict[bytes, dict[bytes, Session]] = {}  # The sessions of their consumers, by connection.
        self._dues: list[tuple[int, bytes]] = []  # heap of (due_ms, consumer), and stale entries
        self.connection_counts = Counter[int]()  # By virtual host.
        # Why the latest connections have ended, for their clients. No rule reads it, so it is not stored.
        self.end_reasons: OrderedDict[bytes, str] = OrderedDict()

    # --- queries ---
    def __len__(self) -> int:
        return len(self._by_consumer)

    def __iter__(self) -> Iterator[Session]:
        return iter(self._rows.values())

    def has_ended(self, consumer: bytes) -> bool:
        """Return whether the session has ended, but its unacked messages are still being requeued."""
        session = self._by_consumer.get(consumer)
        return session is not None and not session.tokens

    def of_token(self, token_hash: bytes) -> Session | None:
        """Return the session that a token belongs to, even if the token has expired."""
        return self._by_token.get(token_hash)

    def of_user(self, user: str) -> tuple[Session, ...]:
        """Return the sessions of a user, in the order in which they were opened."""
        return tuple(self._by_user.get(account_of(user), {}).values())

    def of_identity(self, identity: ClientIdentity) -> Collection[Session]:
        """Return the sessions that an identity has opened, oldest first."""
        return self._by_identity.get(identity, {}).values()

    def count_of(self, user: str) -> int:
        """Return how many sessions a user has."""
        return len(self._by_user.get(account_of(user), ()))

    def connections_of(self, process: bytes) -> Collection[Session]:
        """Return the sessions of the client connections that one broker process serves, oldest first."""
        return self._connected.get(process, {}).values()

    def children_of(self, connection: bytes) -> Collection[Session]:
        """Return the sessions of a connection's consumers, in the order in which they were opened."""
        return self._children.get(connection, {}).values()

    def joined_to(self, worker: bytes) -> Collection[bytes]:
        """Return the ids of a worker's sessions, except the one that is the worker's id too."""
        return self._by_worker.get(worker, ())

    # --- mutations ---
    def open(
        self, user: str, consumer: bytes, connection: ConnectionInfo | None = None, parent: bytes = b"", vhost: int = 0
    ) -> Session:
        """Add a session for a consumer id that is not in use. Call `add_token` next."""
        session = Session(user, consumer, connection, parent, vhost)
        self._rows.put(consumer, session)
        self._index(session)
        return session

    def _index(self, session: Session) -> None:
        self._by_consumer[session.consumer] = session
        self._by_user.setdefault(account_of(session.user), {})[session.consumer] = session
        if session.connection is not None:
            self._connected.setdefault(session.consumer[-PROCESS_BYTES:], {})[session.consumer] = session
            self.connection_counts[session.vhost] += 1
        if session.login is not None:
            self._by_identity.setdefault(session.login.identity, {})[session.consumer] = session
        if session.parent:
            self._children.setdefault(session.parent, {})[session.consumer] = session
        self._index_worker(session)

    def _index_worker(self, session: Session) -> None:
        if session.worker != session.consumer:
            self._by_worker.setdefault(session.worker, {})[session.consumer] = session
        if session.link.reserved_for:
            self.reserved_workers.add(session.worker)

    def _unindex_worker(self, session: Session) -> None:
        if (worker := session.worker) != session.consumer:
            _unindex(self._by_worker, worker, session)
        if worker not in self._by_worker and worker not in self._by_consumer:
            self.reserved_workers.discard(worker)

    def update_link(self, session: Session, **changes: bytes | int) -> None:
        """Change fields of a session's `WorkerLink`."""
        self._rows.get_for_update(session.consumer)
        self._unindex_worker(session)
        session.link = structs.replace(session.link, **changes)
        self._index_worker(session)

    def add_token(self, session: Session, token_hash: bytes, until_ms: int, now_ms: int) -> None:
        """Add a token that is valid until `until_ms`. If there are too many, the oldest is revoked (S-7)."""
        self._rows.get_for_update(session.consumer)
        session.tokens[token_hash] = until_ms
        self._by_token[token_hash] = session
        if len(session.tokens) > limits.TOKENS_PER_SESSION_MAX:
            oldest = next(iter(session.tokens))
            del session.tokens[oldest], self._by_token[oldest]
        session.live_until_ms = max(session.tokens.values())
        next_end_ms = session.next_expiry_ms(now_ms)
        if not session.due_ms or next_end_ms < session.due_ms:
            self.schedule_expiry_check(session, next_end_ms)

    def set_login(self, session: Session, login: VerifiedLogin, deadline_ms: int) -> None:
        """Give a session a newer JWT or certificate. Call `add_token` next."""
        self._rows.get_for_update(session.consumer)
        session.login, session.deadline_ms = login, deadline_ms
        self._by_identity.setdefault(login.identity, {})[session.consumer] = session
        session.tokens = {each: min(until_ms, deadline_ms) for each, until_ms in session.tokens.items()}

    def mark_used(self, consumer: bytes, now_ms: int) -> None:
        """Update the last-used time of the consumer's session, if there is one, for LRU eviction (S-8)."""
        session = self._by_consumer.get(consumer)
        if session is not None and now_ms - session.used_ms >= USE_GRAIN_MS:
            self._rows.get_for_update(consumer)
            session.used_ms = now_ms

    def extend_token(self, session: Session, token_hash: bytes, until_ms: int) -> None:
        """Keep a token valid until at least `until_ms`, and make it the newest (S-7)."""
        self._rows.get_for_update(session.consumer)
        session.tokens[token_hash] = max(session.tokens.pop(token_hash), until_ms)
        session.live_until_ms = max(session.live_until_ms, until_ms)

    def revoke(self, session: Session) -> None:
        """Remove all tokens of a session: no call can use or resume it, and the next Tick command ends it."""
        self.schedule_expiry_check(session, 0)
        self._forget_tokens(session)
        session.live_until_ms = 0

    def note_end_reason(self, session: Session, reason: str) -> None:
        """Remember why the session of a connection is about to be revoked."""
        if session.connection is not None and session.tokens:
            self.end_reasons[session.consumer] = reason
            if len(self.end_reasons) > _END_REASONS_MAX:
                self.end_reasons.popitem(last=False)

    def _forget_tokens(self, session: Session) -> None:
        for token_hash in session.tokens:
            del self._by_token[token_hash]
        session.tokens.clear()

    def remove(self, session: Session) -> None:
        """Remove a session with all its tokens."""
        self._rows.remove(session.consumer)
        del self._by_consumer[session.consumer]
        self._forget_tokens(session)
        _unindex(self._by_user, account_of(session.user), session)
        if session.connection is not None:
            _unindex(self._connected, session.consumer[-PROCESS_BYTES:], session)
            self.connection_counts[session.vhost] -= 1
            if not self.connection_counts[session.vhost]:
                del self.connection_counts[session.vhost]
        if session.login is not None:
            _unindex(self._by_identity, session.login.identity, session)
        if session.parent:
            _unindex(self._children, session.parent, session)
        self._unindex_worker(session)

    # --- time ---
    def next_due_ms(self) -> int | None:
        """Return when the next token or session expires."""
        session = self.first_due()
        return None if session is None else session.due_ms

    def schedule_expiry_check(self, session: Session, due_ms: int) -> None:
        """Schedule the session's next expiry check."""
        self._rows.get_for_update(session.consumer)
        session.due_ms = due_ms
        heappush(self._dues, (due_ms, session.consumer))

    def first_due(self) -> Session | None:
        """Return the session with the earliest expiry check, or None if there are no sessions."""
        dues = self._dues
        while dues:
            due_ms, consumer = dues[0]
            session = self._by_consumer.get(consumer)
            if session is not None and session.due_ms == due_ms:
                return session
            heappop(dues)
        return None

    def compact_deadlines(self) -> None:
        """Rebuild the heap when most of its entries are stale."""
        if len(self._dues) > 2 * len(self) + _STALE_DUES:
            self._rebuild_deadlines()

    def _rebuild_deadlines(self) -> None:
        self._dues = [(session.due_ms, session.consumer) for session in self]
        heapify(self._dues)

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> object:
        """Return all sessions, in order."""
        return expand(self._rows)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all sessions to a checkpoint, and return their page numbers."""
        return self._rows.add_to_checkpoint(capture)

    @classmethod
    def load_pages(cls, pages: bytes, reader: PageReader) -> "Sessions":
        """Load the session table from checkpoint pages."""
        sessions = cls()
        sessions._rows.load(pages, reader, _decode)
        sessions._rebuild_derived()
        return sessions

    def _rebuild_derived(self) -> None:
        """Compute the fields that are not stored."""
        for session in self:
            self._index(session)
            self._by_token.update(dict.fromkeys(session.tokens, session))
        self._rebuild_deadlines()

    def check_invariants(self) -> None:
        """Raise AssertionError when the tables contradict each other."""
        assert len(self) <= limits.SESSIONS_MAX
        assert self._by_consumer == dict(self._rows.items())
        assert sum(map(len, self._by_user.values())) == len(self)
        assert sum(len(session.tokens) for session in self) == len(self._by_token)
        connected = {consumer for of_process in self._connected.values() for consumer in of_process}
        assert connected == {session.consumer for session in self if session.connection is not None}
        assert sum(map(len, self._by_identity.values())) == sum(each.login is not None for each in self)
        dues = set(self._dues)
        for consumer, session in self._by_consumer.items():
            assert consumer, "no session has an empty consumer id (N-7)"
            assert session.consumer == consumer
            assert self._by_user[account_of(session.user)][consumer] is session
            assert len(session.tokens) <= limits.TOKENS_PER_SESSION_MAX
            assert session.live_until_ms == max(session.tokens.values(), default=0)
            assert all(self._by_token[token_hash] is session for token_hash in session.tokens)
            assert session.due_ms <= session.ends_ms or session.connection is not None  # Its queues may take longer.
            assert (session.due_ms, consumer) in dues, "the end of every session is in the heap"


def _unindex[Key: (str, bytes, ClientIdentity)](
    index: dict[Key, dict[bytes, Session]], key: Key, session: Session
) -> None:
    del index[key][session.consumer]
    if not index[key]:
        del index[key]


_decoder = msgpack.Decoder(SessionsPage)


def _encode(rows: dict[bytes, Session]) -> bytes:
    uses = array(KEYS, (session.used_ms for session in rows.values()))
    connections = tuple((key, session.connection) for key, session in rows.items() if session.connection is not None)
    parents = tuple((key, session.parent) for key, session in rows.items() if session.parent)
    vhosts = tuple((key, session.vhost) for key, session in rows.items() if session.vhost)
    logins = tuple((key, (each.login, each.deadline_ms)) for key, each in rows.items() if each.login is not None)
    links = tuple((key, session.link) for key, session in rows.items() if session.link is not _NO_LINK)
    page = SessionsPage(
        [], [], [], [], [], [], column_bytes(uses) if any(uses) else b"", connections, parents, vhosts, logins, links
    )
    for session in rows.values():
        page.consumers.append(session.consumer)
        page.users.append(session.user)
        page.dues.append(session.due_ms)
        page.token_counts.append(len(session.tokens))
        page.token_hashes.extend(session.tokens)
        page.token_ends.extend(session.tokens.values())
    return msgpack.encode(without_trailing_defaults(page))


def _decode(page: bytes) -> Iterator[tuple[bytes, Session]]:
    stored = _decoder.decode(page)
    tokens = zip(stored.token_hashes, stored.token_ends, strict=True)
    uses = column_from_bytes(KEYS, stored.uses) if stored.uses else [0] * len(stored.consumers)
    rows = zip(stored.consumers, stored.users, stored.dues, stored.token_counts, uses, strict=True)
    connections, parents, vhosts = dict(stored.connections), dict(stored.parents), dict(stored.vhosts)
    logins, links = dict(stored.logins), dict(stored.links)
    for consumer, user, due_ms, token_count, used_ms in rows:
        session = Session(
            user, consumer, connections.get(consumer), parents.get(consumer, b""), vhosts.get(consumer, 0)
        )
        session.used_ms, session.link = used_ms, links.get(consumer, _NO_LINK)
        if consumer in logins:
            session.login, session.deadline_ms = logins[consumer]
        session.due_ms = due_ms
        session.tokens.update(islice(tokens, token_count))
        session.live_until_ms = max(session.tokens.values(), default=0)
        yield consumer, session
