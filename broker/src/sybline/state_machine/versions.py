"""The version of the replicated state: which commands, fields and rules all members of a cluster support.

Every member applies the same log, so all must interpret each entry alike. The version is a number in the state. It
starts at FIRST and is raised by a `RaiseVersion` entry, which the leader proposes only once every voter and learner has
announced support. A new command, field or rule is never used before its version. `docs/internals/state-machine.md`
explains how to add one.
"""

from collections.abc import Mapping
from functools import cache
from itertools import takewhile
from typing import ClassVar, Final, NamedTuple

from msgspec import NODEFAULT, Struct, structs

FIRST: Final = 1  # The version of release 0.1.0, whose members announce none.
FLOOR: Final = 11  # That of the last release. Below it, a member only replays, and every peer must know it.
KNOWN: Final = 12  # The newest version that this program knows.

# Each rule is the version from which it applies. The behaviour before it stays, because this release replays the log of
# every earlier one. Only the state machine and the readers of stored data may use the rules up to FLOOR.

# --- release 0.2.0 ---
EXTERNAL_SESSIONS: Final = 2  # Sessions may be kept in Redis.
ROLE_PATTERNS: Final = 2  # `a*` in a role is a prefix, not a literal name.
SESSION_EVICTION: Final = 2  # A login at the session limit evicts the session that was used longest ago (S-8).
FETCH_RETURNS_NEW: Final = 2  # A fetch does not redeliver its session's leases first (L-1).
SHARED_FAILURES: Final = 2  # Several unacked messages of one response count no failed attempt (N-5).
ZERO_ATTEMPTS_IS_UNLIMITED: Final = 2  # This holds for a queue without a dead-letter queue (N-4).
REJECT_RECORDS_TIME: Final = 2  # A rejected message's dead letter records the time of the reject (D-2).

# --- release 0.3.0 ---
DELIVERY_FEATURES: Final = 3  # The state has exchanges, timers, subscriptions, connections and owners.
TOPOLOGY_PERMISSIONS: Final = 3  # Roles name the queues and exchanges that a user may create and bind.
OPEN_REPLY_QUEUES: Final = 3  # Reply queues need no grant.
SEPARATE_TICK_BUDGETS: Final = 3  # Each kind of work has its own budget in a tick.
FLEET_LIMITS: Final = 3  # There can be more sessions and consumers, and evictions come in batches (S-8).

# --- release 0.4.0 ---
VHOSTS: Final = 4  # The state has virtual hosts and policies (V-1 to V-7).
HEADERS_EXCHANGES: Final = 4  # There are headers and consistent-hash exchanges.
BINDING_ARGUMENTS: Final = 4  # Bindings keep their arguments.
LARGE_TOPOLOGIES: Final = 4  # There can be more than 1,000 exchanges, and bindings of one key.
QUEUES_TAKE_TURNS: Final = 4  # Queues take turns within each kind of work of a tick.
WAIT_LISTS: Final = 4  # Parked dead letters wait for an event instead of being polled (D-4).
SHARED_MOVE_BUDGET: Final = 4  # All moves of dead letters in one entry share a budget (D-4).
DEFERRED_DROPS: Final = 4  # An entry drops a bounded part of an overflow, and ticks drop the rest (F-7).
DROPS_BY_PRIORITY: Final = 4  # Blocked messages are dropped at their own priority, not first (F-7).
DROPS_SPARE_LATE_NACKS: Final = 4  # A queue does not drop the messages that the same command nacks (L-6).
MOVES_CHECK_ONE_TARGET: Final = 4  # A dead letter does not depend on its target's own dead-letter route (D-8).
SKIPPING_TARGETS_PARK: Final = 4  # A dead letter for a full queue with `skip` is parked, not lost (D-8).
ORIGINAL_ROUTING_KEYS: Final = 4  # Messages that predate a dead-letter exchange keep their keys too (D-8).
DEAD_LETTERS_BY_NAME: Final = 4  # A dead-letter routing key can name a queue (D-8).
REDRIVE_NEVER_DROPS: Final = 4  # A redrive needs room in its target (D-7).
REDRIVE_BEHIND_EXCHANGES: Final = 4  # Dead letters that came through an exchange can be redriven (D-7).
PURGE_OF_PARKED: Final = 4  # A purge of selected messages removes parked ones too.
QUEUE_EXPIRY_WAITS: Final = 4  # A temporary queue outlives its due messages and dead letters (F-10).
ENDLESS_CONNECTION_LEASES: Final = 4  # The leases of a connection are renewed without limit (L-5).
DEFERRED_SESSION_CLEANUP: Final = 4  # Ticks remove the sessions and queues that one entry leaves (U-3).
USER_GENERATIONS: Final = 4  # A new user does not share the deduplication of a deleted one of its name (U-3).
DISABLED_AFTER_RESTORE: Final = 4  # A restore disables the users that a controller manages (M-6).
COPY_HEADERS: Final = 4  # The headers CC and BCC have further routing keys.

# --- release 0.5.0 ---
SHARES: Final = 5  # Virtual hosts have `max_share`, and each shared maximum has a reserve (V-8).
COUNTED_HEADERS: Final = 5  # Headers count toward `max_bytes` of a virtual host (V-4).
DEAD_LETTER_LANES: Final = 5  # A parked dead letter holds back only those with its route (D-11).
NACKS_ARE_REJECTIONS: Final = 5  # A skip that fails a publish is counted as a rejection (F-7).
KEPT_EXCHANGES: Final = 5  # A redeclared auto-delete exchange outlives the queues of a dead member.
COPIES_TRAVEL_TOGETHER: Final = 5  # CC and BCC keys apply at every exchange of a route, and to dead letters.
JOINED_PUBLISHES: Final = 5  # Neighbouring publishes of a batch share a run, whatever their sizes and their queue.
BISECTED_OVERFLOW: Final = 5  # The part of a frame that fits is found by one bisection for each full queue (T-1).
MOVED_MESSAGES: Final = 5  # A message from another broker enters one queue, and keeps its exchange and key (P-10).
QUEUE_DEFINITIONS: Final = 5  # A queue stores what was declared, and its options are derived from that (V-6).
PCRE_PATTERNS: Final = 5  # The pattern of a new or changed policy means what it does in RabbitMQ (V-5).
EVALUATED_PERMISSIONS: Final = 5  # Users have RabbitMQ's expressions, and all tags take effect.
STREAMS: Final = 5  # A queue can be a stream (ADR-0032).
IDENTITY_LOGINS: Final = 5  # A JWT or a client certificate can open a session (J-1 to J-5).
REPLACED_HASHES: Final = 5  # A password hash can be replaced without ending sessions (U-7).

# --- release 0.6.0 ---
LOST_MESSAGES: Final = 6  # Messages without any good copy can be discarded (ADR-0034).
RESUMED_CONSUMERS: Final = 6  # A consumer's next RPC takes over its leases, on any member (T-12).
STANDBY_READERS: Final = 6  # A replaced reader takes its name back once that is vacant (T-13).
PURGE_IN_ANY_STATE: Final = 6  # A purge by ids removes delayed and parked messages, and leased ones on request.
MONOTONIC_PERMISSIONS: Final = 6  # Adding a deny or removing a grant never allows more.
INTEGRITY_CHECKS: Final = 6  # Members compare digests of the state (ADR-0036).
RETENTION_GRACE: Final = 6  # A lowered retention spares the existing messages for a grace period (ADR-0038).
RETAINED_HEADERS: Final = 6  # Headers count toward the retention by bytes of a stream, also those of dead letters.
CHANGE_BATCHES: Final = 6  # Changes of policies, options and bindings can take effect in one entry (ADR-0038).
FLOW_CONTROL: Final = 6  # A queue can be paused, and can limit its rate and its unacked messages (ADR-0041).
SUSPENDED_EXPIRY: Final = 6  # A restore can suspend TTLs, queue expiry and retention (ADR-0038).
COUNTED_VHOST_FULL: Final = 6  # A queue counts the publishes to it that its full virtual host has rejected (V-4).

# --- release 0.7.0 ---
UNIQUE_JOBS: Final = 7  # A queue can drop a publish whose unique key is taken (F-19, ADR-0049).
GROUP_LIMITS: Final = 7  # Groups have rates and exceptions, and a command can carry only a change (F-20, F-21).
ACKS_OF_DELETED: Final = 7  # A queue remembers the messages that were deleted while a consumer had them (N-9).
CONSUMER_TIMEOUTS: Final = 7  # The consumer timeout applies to gRPC consumers and fetches too (L-11).
ERROR_TEXTS: Final = 7  # A nack or reject can carry an error text, which stays with its message (N-10).
TERM_STARTS: Final = 7  # The state identifies the first command of each recent term, for backups (ADR-0047).
LASTING_TOTALS: Final = 7  # Message totals keep the counts of deleted queues, and count a publish once.

# --- release 0.8.0 ---
ERROR_BUDGET: Final = 8  # The error texts of all queues share one budget (N-10).
JOB_DEFAULTS: Final = 8  # A queue in use can get a dead-letter queue, and the defaults for jobs.
ROUTING_WHEN_DUE: Final = 8  # A delayed exchange holds a message, and routes it when it is due.
SCHEDULES: Final = 8  # A queue accepts each occurrence of a periodic job once (F-25).
LATE_ACKS_WHILE_WAITING: Final = 8  # A late ack also counts for a message that is blocked or in a backoff (L-6).
OWN_UNIQUE_RULES: Final = 8  # A message carries its own rule of uniqueness, also through a delay queue (F-22).
CHANGED_JOBS: Final = 8  # Commands cancel a job by its key, free a key, and end a delay (F-23, F-24).
LONG_DELAYS: Final = 8  # A publish can be delayed by two years (F-1).
PRIORITIES_IN_GROUPS: Final = 8  # A group with several slots delivers its highest priority first (F-17).
KEYS_FREED_BEFORE_ACKS: Final = 8  # A transaction frees unique keys before its publishes, and acks after them (O-6).
KEYS_FREED_BEFORE_RESULTS: Final = 9  # A worker can free the key of an unacked message from any session (F-23).
RESCHEDULING: Final = 9  # The due time of a scheduled or delayed message can be changed (F-24).

# --- release 0.9.0 ---
EXPIRED_JOBS_KEPT: Final = 9  # A queue with job defaults is no delay queue, so its dead letters are no duplicates.
RECOGNIZED_RETRIES: Final = 9  # A retry needs no mark where the broker can tell that it is one (F-22).
LISTED_KEYS: Final = 9  # A cancel or a replacement finds a waiting message, even if that does not take its key (F-23).
SUSPECTS: Final = 9  # A lost worker fails only a message that it had alone, and suspects are kept apart (N-11).
SPLIT_ROUTES: Final = 9  # A full queue does not keep a dead letter or a due message from its other targets (D-12).
INHERITED_DENIES: Final = 9  # A deny covers the queues that Sybline creates for the denied one.
JOB_HISTORY: Final = 9  # A queue can keep a record of each finished run.
SCHEDULE_CLAIMS: Final = 9  # A scheduler can claim an occurrence, and a schedule records skips and misses (F-26).
MAILBOX_PATTERNS: Final = 9  # In a role, `*.NAME.pidbox` allows the queues of Celery's remote control.

# --- release 0.10.0 ---
JOB_LIMITS: Final = 10  # The job defaults include the limits that an application sets in its code.
HELD_JOBS: Final = 10  # A job that waits in its worker for its ETA is not running (N-12).
PROBATION: Final = 10  # A suspect stops restricting a worker that survives it for a while (N-12).
MEMBER_LOSSES: Final = 10  # The death of a member blames no message (N-12).
ORPHANS: Final = 10  # A queue remembers the jobs whose worker died at their last attempt (N-13).
RPC_PATTERN: Final = 10  # In a role, `<celery-rpc>` allows the queues of Celery's `rpc://` results.
WORKERS_REPLACE_JOBS: Final = 10  # In a role, `<replace>QUEUE` lets the workers of a queue replace its jobs (F-23).
KEY_EXPIRY: Final = 10  # A waiting message can free its unique key at a time, and stay in its queue (F-22).
NUMBERED_PUBLISHES: Final = 10  # An AMQP client can number its messages, so that a resent one is stored once (T-15).

# --- release 0.11.0 ---
CLOSE_REASONS: Final = 11  # An administrator can say why a connection is closed (S-11).
GROWING_ALLOWANCE: Final = 11  # Each acked suspect lets a worker have more of the others (N-14).
RESUMED_WORKERS: Final = 11  # The connections of a worker pass exclusive queues on, and no drain waits for it (T-16).
GUARDED_REVOCATIONS: Final = 11  # Storing a Celery revocation needs the permission to send commands.
SHARED_PRODUCER_PAGES: Final = 11  # A page holds several producers. Earlier releases would reorder them together.
JOB_ENDINGS: Final = 11  # A worker can report that a job has not started, or has no result yet (F-15, N-13).

# --- release 0.12.0 ---
KEPT_JOBS: Final = 12  # No default deletes a message of a queue with job defaults, or one of its dead letters.
KEPT_FAILURES: Final = 12  # A message that a gRPC consumer fails for good gets a dead-letter queue (D-13).
INHERITED_LISTS: Final = 12  # An access list covers peeks, redrives, and a queue's failed and delayed jobs.
PURGE_OF_BACKLOG: Final = 12  # A purge can spare the messages that wait for a time or for a target.
KEPT_REPLY_QUEUES: Final = 12  # A reply queue outlasts the member or the connection of its consumer (F-10).
LATE_ACKS_OF_DEAD_LETTERS: Final = 12  # A late ack deletes the dead letter that its expired lease has made (L-6).
HASHED_IDEMPOTENCY_KEYS: Final = 12  # The state has only the hash of a new idempotency key (P-8).
SECONDS_AFTER_DOWNTIME: Final = 12  # No message shares its second of log time with one from before a downtime (L-10).
TABLE_SHARES: Final = 12  # Each table that grows with the rate of calls has a share of the memory (Z-9).
FOLLOW_UPS_EXCEED_LIMITS: Final = 12  # A job's follow-up may enter a full queue that is being consumed (T-18).
UNROUTABLE_DELAYS: Final = 12  # Except over AMQP, a delayed exchange rejects a message that has no route yet.
EXTRA_RUNS: Final = 12  # A periodic job can get an extra run, which has a record of its own (F-25).
OWN_PASSWORDS: Final = 12  # A user without an owner may change its own password, unless a role denies that.
CHANGES_OF_ROLES: Final = 12  # One command assigns and unassigns several roles, or creates a user with them.
PERSONAL_ROLES: Final = 12  # A role is created with its assignment, extended atomically, and deleted with its user.
BATCHED_UNBINDS: Final = 12  # A batch of changes can unbind a queue from a routing key.
RESULTS: Final = 12  # The cluster keeps the results of jobs (ADR-0081).
CANCELLED_JOBS: Final = 12  # A cancellation applies to a job's messages, and to its later retries and links (F-27).
LOG_GAPS: Final = 12  # A recovery marks the gaps in the log, and the replay keeps the messages in doubt (C-12).
LOOKAHEAD: Final = 12  # A member leases jobs ahead for a worker, and can return them as undelivered (T-19).
SPLIT_ROUTES_KEEP_KEYS: Final = 12  # A change of options gives no waiting copy the empty routing key (D-12).
REDRIVEN_FAILURES: Final = 12  # A redriven message remembers its failed attempts, only for listings (D-7).


def unsupported_version_message(version: int) -> str:
    """Return the error text for a state or an entry of a version that this program does not know."""
    return (
        f"the replicated state is of version {version}, and this program knows versions up to {KNOWN}: start a newer "
        "version of Sybline"
    )


class Versioned(Struct, frozen=True, forbid_unknown_fields=True):
    """A structure that says since which state version it and its fields exist. An unknown field is never dropped.

    A field without a default is as old as its structure, because no earlier record would have a value for it.
    """

    since: ClassVar[int] = FIRST  # The state version from which this may be written.
    fields_since: ClassVar[Mapping[str, int]] = {}  # The same for the fields with a default that this class defines.

    def min_version_for_values(self) -> int:
        """Return the minimum state version that supports the values of the fields."""
        return FIRST


class Stored(Versioned, frozen=True, array_like=True, gc=False):
    """The base of the records in the log or in a checkpoint. They grow by trailing fields with defaults.

    Trailing fields that are newer than their record are not written at their default, so older releases can read a
    record that uses none. A nested record is always written whole, so it cannot grow. Records have no reference
    cycles, so the garbage collector does not track them.
    """

    also_omitted: ClassVar[tuple[str, ...]] = ()  # Fields as old as the record that are left out in the same way.


class StoredMap(Versioned, frozen=True, omit_defaults=True):
    """A structure that is stored as a map without its defaults, so it can grow inside a record."""


class VersionedField(NamedTuple):
    """A field of a `Versioned` structure."""

    name: str
    default: object  # It is NODEFAULT for a required field.
    since: int | None  # It is None if the field has a default, and `fields_since` does not list it.


def required_state_version(value: Versioned) -> int:
    """Return the minimum state version that a cluster needs before `value` may be written."""
    used = (since for name, default, since in _later_fields(type(value)) if getattr(value, name) != default)
    maps = (required_state_version(each) for each in structs.astuple(value) if isinstance(each, StoredMap))
    return max(type(value).since, value.min_version_for_values(), *used, *maps)


def needs_upgrade(value: Versioned, version: int) -> bool:
    """Return whether `value` may not be written yet at this state version. This is free in an upgraded cluster."""
    return version < KNOWN and required_state_version(value) > version


def without_trailing_defaults(value: Stored) -> Stored | list[object]:
    """Return a value ready for encoding, without the later trailing fields that have their defaults."""
    unused = 0
    for name, default in _omittable_fields(type(value)):
        if getattr(value, name) != default:
            break
        unused += 1
    if not unused:
        return value
    tag, fields = value.__struct_config__.tag, structs.astuple(value)[:-unused]
    return list(fields) if tag is None else [tag, *fields]


def versioned_fields(cls: type[Versioned]) -> tuple[VersionedField, ...]:
    """Return all fields of a structure, in the order in which they are stored."""
    defaults = dict(zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False))
    declared = {name: since for base in cls.__mro__ for name, since in vars(base).get("fields_since", {}).items()}
    return tuple(
        VersionedField(name, defaults.get(name, NODEFAULT), declared.get(name) if name in defaults else cls.since)
        for name in cls.__struct_fields__
    )


@cache
def _later_fields(cls: type[Versioned]) -> tuple[tuple[str, object, int], ...]:
    """Return the name, default and version of the fields that are newer than their structure."""
    return tuple(
        (name, default, since) for name, default, since in versioned_fields(cls) if since and since > cls.since
    )


@cache
def _omittable_fields(cls: type[Stored]) -> tuple[tuple[str, object], ...]:
    """Return the name and default of the trailing fields that need not be written, last first."""
    names = {*cls.also_omitted, *(name for name, _, _ in _later_fields(cls))}
    trailing = takewhile(lambda field: field.name in names, reversed(versioned_fields(cls)))
    return tuple((field.name, field.default) for field in trailing)
