"""Divides cluster-wide and per-member limits among virtual hosts (V-8, ADR-0028).

A virtual host with `max_share` may use only that percentage of each limit. Each limit also has an extra reserve for
virtual hosts with low usage, so that one virtual host that exhausts the limit does not block the others.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from sybline import limits
from sybline.conventions.role_names import per_user_role_name
from sybline.state_machine import table_shares, versions
from sybline.state_machine.commands import Caller
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost


def percent_of(most: int, percent: int) -> int:
    """Return a percentage of a maximum."""
    return most * percent // 100


def fits_reserve(most: int, *, own: int, total: int) -> bool:
    """Return whether a virtual host may use the reserve, the extra capacity above the shared limit `most`.

    Its usage `own` must not exceed the reserve, nor the `total` of all virtual hosts the limit plus the reserve.
    """
    reserve = percent_of(most, limits.RESERVE_PERCENT)
    return own <= reserve and total <= most + reserve


def fits_limit_or_reserve(most: int, *, own: int, total: int) -> bool:
    """Return whether a virtual host's usage may grow to `own`, bringing that of all virtual hosts to `total`."""
    return total <= most or fits_reserve(most, own=own, total=total)


def check_share(what: str, most: int, max_share: int | None, own: int) -> Rejected | None:
    """Return a rejection if a virtual host's usage `own` exceeds `max_share` percent of the limit `most`."""
    if max_share is None or own <= percent_of(most, max_share):
        return None
    return Rejected(Reason.LIMIT, f"{what} of the virtual host (max_share)", (percent_of(most, max_share),))


class SharedLimit(NamedTuple):
    """A resource with a cluster-wide maximum that virtual hosts share."""

    what: str
    most: Callable[[], int]
    used: Callable[[State, Vhost], int]
    total: Callable[[State], int] | None = None  # It is faster than the sum of all counts.
    table: table_shares.TableShare | None = None  # Its share of the memory may be lower than `most`.

    def effective_most(self, state: State) -> int:
        return self.most() if self.table is None else state.rows_max(self.table)

    def check(self, state: State, caller: Caller, added: int = 1) -> Rejected | None:
        """Return a rejection if `added` more would exceed the virtual host's quota or the cluster's limit."""
        vhost, most = state.vhost_of(caller), self.effective_most(state)
        own = added + self.used(state, vhost)
        if (rejected := check_share(self.what, most, vhost.max_share, own)) is not None:
            return rejected
        total = self.total(state) if self.total else sum([self.used(state, each) for each in state.vhosts.values()])
        total += added
        if total <= most or (state.version >= versions.SHARES and fits_reserve(most, own=own, total=total)):
            return None
        return Rejected(Reason.LIMIT, self.what, (most,))


def _count_per_user_roles(state: State, vhost: Vhost) -> int:
    """Count the per-user roles in a virtual host. Each controller-managed user has such a role (M-3)."""
    users = filter(None, map(state.accounts.user, state.ownership.users))
    return sum([per_user_role_name(user.name) in user.roles_in(vhost.number) for user in users])


QUEUES: Final = SharedLimit("queues", lambda: limits.QUEUES_MAX, lambda _, vhost: len(vhost.queues))
EXCHANGES: Final = SharedLimit("exchanges", lambda: limits.EXCHANGES_MAX, lambda _, vhost: len(vhost.exchanges.named))
BINDINGS: Final = SharedLimit(
    "bindings", lambda: limits.BINDINGS_MAX, lambda _, vhost: vhost.routing.bindings + vhost.exchanges.variants
)
PATTERNS: Final = SharedLimit(
    "wildcard patterns", lambda: limits.ALL_TOPIC_PATTERNS_MAX, lambda _, vhost: vhost.exchanges.patterns
)
POLICIES: Final = SharedLimit("policies", lambda: limits.POLICIES_MAX, lambda _, vhost: len(vhost.policies.rows))
# The word "claims" is part of a replicated reply.
OWNERSHIP_RECORDS: Final = SharedLimit("claims", lambda: limits.CLAIMS_MAX, lambda _, vhost: len(vhost.owners))
IDEMPOTENCY_KEYS: Final = SharedLimit(
    table_shares.IDEMPOTENCY_KEYS.what,
    table_shares.IDEMPOTENCY_KEYS.most,
    lambda state, vhost: state.idempotency.counts[vhost.number],
    lambda state: len(state.idempotency),
    table_shares.IDEMPOTENCY_KEYS,
)
NAMED_READERS: Final = SharedLimit(
    "named readers",
    lambda: limits.NAMED_READERS_MAX,
    lambda _, vhost: sum([len(each.history.readers) for each in vhost.queues.values() if each.history is not None]),
)
SCHEDULES: Final = SharedLimit(
    table_shares.SCHEDULES.what,
    table_shares.SCHEDULES.most,
    lambda _, vhost: vhost.schedules,
    table=table_shares.SCHEDULES,
)
OWNED_ROLES: Final = SharedLimit(
    "roles", lambda: limits.ROLES_MAX, _count_per_user_roles, lambda state: state.accounts.custom_role_count()
)
# Without OWNED_ROLES, because counting them for each virtual host would visit all users each time.
ALL: Final = (
    QUEUES,
    EXCHANGES,
    BINDINGS,
    PATTERNS,
    POLICIES,
    OWNERSHIP_RECORDS,
    IDEMPOTENCY_KEYS,
    NAMED_READERS,
    SCHEDULES,
)


def check_new_queues(state: State, caller: Caller, added: int) -> Rejected | None:
    """Return a rejection unless the cluster and the caller's virtual host have room for more queues."""
    vhost = state.vhost_of(caller)
    if (rejected := QUEUES.check(state, caller, added)) is not None:
        return rejected
    if (most := vhost.settings.max_queues) is not None and len(vhost.queues) + added > most:
        return Rejected(Reason.LIMIT, "queues of the virtual host", (most,))
    return None


def check_queue_table(state: State, table: table_shares.TableShare, queue: Queue) -> Rejected | None:
    """Return a rejection unless a queue may add a row to a table that all queues share.

    Half of the reserve is open to any small queue. The rest is for small virtual hosts, so none can take it all.
    """
    most, total = state.rows_max(table), state.queue_rows.total(table) + 1
    fits = fits_limit_or_reserve(most, own=state.queue_rows.total(table, queue.vhost) + 1, total=total) or (
        2 * max(total - most, table_shares.OF_QUEUES[table](queue) + 1) <= percent_of(most, limits.RESERVE_PERCENT)
    )
    return None if fits else Rejected(Reason.LIMIT, table.what, (most,))


def check_producer(state: State, user: str, producer: bytes) -> Rejected | None:
    """Return a rejection if a producer is new, and the table is full of those that may still resend a frame.

    The reserve is for users with few producers, so one user's short-lived ones do not lock out the others.
    """
    producers, most = state.producers, state.rows_max(table_shares.PRODUCERS)
    if len(producers) < most or producers.last_sequence(user, producer) or producers.has_idle(state.now_ms):
        return None
    fits = fits_reserve(most, own=producers.counts[user.encode()] + 1, total=len(producers) + 1)
    return None if fits else Rejected(Reason.LIMIT, table_shares.PRODUCERS.what, (most,))


def highest_limit_usage_percent(state: State, vhost: Vhost) -> int:
    """Return a virtual host's highest usage of any cluster-wide limit, as a percentage rounded down."""
    return max([100 * each.used(state, vhost) // each.effective_most(state) for each in ALL])
