"""The statistics that `sybline top` shows. Rates are computed from the difference between two polls."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from sybline.cli.commands.member_tables import describe_member, role_of, state_of
from sybline.cli.member_client import CommandFailed, SessionRenewer
from sybline.cli.output import format_duration, format_table
from sybline.client.connections.access import CONNECT_S, Access
from sybline.client.connections.connection import NO_SESSION, Connection
from sybline.client.errors import AccessError, BrokerError, UnavailableError
from sybline.client.listing import list_all
from sybline.console.history import EVERY_S, Histories, History
from sybline.console.troubles import QueueProblemKind, describe_delivery_throttle, severity_sort_key
from sybline.queue_options import count_messages
from sybline.util.text import escape_controls, format_count
from sybline.v1 import admin_pb2, queues_pb2, vhosts_pb2

_CALL_S: Final = 3.0  # after this timeout, another member is asked
_RETRY_S: Final = 1.0  # then the screen says that no member responds, and the next poll tries again
QUEUE_COLUMNS: Final = ("QUEUE", "READY", "UNACKED", "IN/S", "OUT/S", "OLDEST", "DEAD", "TROUBLE")
MEMBER_COLUMNS: Final = ("MEMBER", "ROLE", "LAG", "STATE")
Rows = Sequence[tuple[str, ...]]


class ClusterStatistics(NamedTuple):
    """The result of one poll of the cluster."""

    headline: str
    queue_columns: tuple[str, ...]  # QUEUE_COLUMNS, with VHOST if there are several virtual hosts, and HELD BY
    queues: Rows  # those with trouble first, then the fullest
    members: Rows  # as MEMBER_COLUMNS; empty if the user lacks the permission
    vhosts: Sequence[str] = ()


class _QueueRow(NamedTuple):
    rank: tuple[int, int]
    name: str
    vhost: str
    cells: tuple[str, ...]
    held_by: str


class ClusterPoller:
    """Polls the cluster through any member that responds, and logs in again when its session expires."""

    def __init__(self, access: Access, prefix: str) -> None:
        """Watch the queues whose names begin with `prefix`, in `access.vhost`, or in all virtual hosts if it is ""."""
        call_s = _CALL_S + access.connect_s - CONNECT_S  # The tunnel of `kubectl sybline` can take longer to connect.
        self._connection = Connection(
            access.for_administration(), timeout_s=_RETRY_S, call_s=call_s, is_in_order=True, checks_cluster=True
        )
        self._keeper = SessionRenewer(access, self._connection.call)
        self._if_session_ended = access.if_session_ended
        self._prefix = prefix
        self._vhost = access.vhost
        self._histories = Histories()
        self._may_see_members = True

    async def poll(self) -> ClusterStatistics:
        """Return the current statistics.

        Raises:
            UnavailableError: no member responds, or there is no leader. A later poll may succeed.
            CommandFailed: the error is permanent.
        """
        with suppress(BrokerError):  # the calls below report the error
            await self._keeper.renew()
        try:
            listings = await self._list_by_vhost()
            membership = await self._list_members()
        except UnavailableError:
            raise
        except BrokerError as error:
            raise CommandFailed(self._if_session_ended if error.reason == NO_SESSION else str(error)) from error
        now_s, found = asyncio.get_running_loop().time(), []
        for vhost, queues in listings.items():
            history = self._histories.for_vhost(vhost, now_s)
            history.record_samples(queues, now_s)
            found += _queue_rows(history, vhost, queues)
        has_several = len(listings) > 1
        columns = (QUEUE_COLUMNS[0], *["VHOST"] * has_several, *QUEUE_COLUMNS[1:])
        rows = [(each.name, *[each.vhost] * has_several, *each.cells) for each in sorted(found)]
        if any(each.HasField("flow") for queues in listings.values() for each in queues):
            columns = (*columns[:-1], "HELD BY", columns[-1])
            rows = [(*row[:-1], each.held_by or "-", row[-1]) for row, each in zip(rows, sorted(found), strict=True)]
        messages = sum(count_messages(each.counts) for queues in listings.values() for each in queues)
        headline = f"{format_count(len(rows), 'queue')}, {format_count(messages, 'message')}"
        headline += f" in {_describe_vhosts(list(listings))}"
        if troubled := sum(row[-1] != "-" for row in rows):
            headline += f", {troubled:,} with trouble"
        if membership.leader:
            headline += f", leader {membership.leader}"
        return ClusterStatistics(headline, columns, rows, _member_rows(membership), list(listings))

    async def close(self) -> None:
        """End the session and the connection."""
        await self._connection.close()

    async def _list_by_vhost(self) -> dict[str, Sequence[queues_pb2.Queue]]:
        if self._vhost:
            return {self._vhost: await self._list_queues(self._vhost)}
        listed = await self._connection.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
        found = {}
        for each in listed.vhosts:
            try:
                found[each.name] = await self._list_queues("" if each.is_default else each.name) if each.queues else ()
            except BrokerError as error:
                if error.reason != "VHOST_NOT_FOUND":  # Otherwise it has just been deleted.
                    raise
        return found

    async def _list_queues(self, vhost: str) -> Sequence[queues_pb2.Queue]:
        call = partial(self._connection.call, vhost=vhost)
        request = queues_pb2.ListQueuesRequest(prefix=self._prefix, with_waits=True)
        return (await list_all(call, "Queues.ListQueues", request, queues_pb2.ListQueuesResponse())).queues

    async def _list_members(self) -> admin_pb2.Membership:
        """Return the leader's view of the members, or an empty one if the user lacks the permission."""
        if self._may_see_members:
            try:
                response = await self._connection.call("ListMembers", admin_pb2.ListMembersRequest(), vhost="")
            except AccessError as error:
                if error.reason == NO_SESSION:
                    raise
                self._may_see_members = False
            else:
                membership: admin_pb2.Membership = response.membership
                return membership
        return admin_pb2.Membership()


def _queue_rows(history: History, vhost: str, queues: Sequence[queues_pb2.Queue]) -> list[_QueueRow]:
    """Return a row per queue. A dead-letter queue is shown in the row of its source queue.

    It gets its own row only if it has a health problem other than containing dead letters.
    """
    totals = {queue.name: count_messages(queue.counts) for queue in queues}
    troubles = {queue.name: [each.kind for each in history.troubles(queue)] for queue in queues}
    for queue in queues:
        if queue.dead_letters_of in totals and QueueProblemKind.DEAD_LETTERS in troubles[queue.name]:
            troubles[queue.name].remove(QueueProblemKind.DEAD_LETTERS)
            troubles[queue.dead_letters_of].append(QueueProblemKind.DEAD_LETTERS)
    shown = [queue for queue in queues if queue.dead_letters_of not in totals or troubles[queue.name]]
    return [
        _QueueRow(
            (severity_sort_key(troubles[queue.name]), -totals[queue.name]),
            queue.name,
            vhost,
            (*_format_queue_cells(history, queue, totals), ", ".join(troubles[queue.name]) or "-"),
            describe_delivery_throttle(queue),
        )
        for queue in shown
    ]


def _format_queue_cells(history: History, queue: queues_pb2.Queue, totals: dict[str, int]) -> tuple[str, ...]:
    _, rates_in, rates_out = history.time_series(queue.name)
    counts, dead = queue.counts, totals.get(queue.dead_letter_queue)
    return (
        f"{counts.ready - counts.blocked:,}" + (f" +{counts.blocked:,} blocked" if counts.blocked else ""),
        f"{counts.leased:,}",
        f"{rates_in[-1]:,.1f}" if rates_in else "-",
        f"{rates_out[-1]:,.1f}" if rates_out and not queue.HasField("stream") else "-",
        format_duration(counts.oldest_ms) if counts.oldest_ms else "-",
        "-" if dead is None else f"{dead:,}",
    )


def _describe_vhosts(names: Sequence[str]) -> str:
    if len(names) == 1 and names[0]:
        return f"virtual host {escape_controls(names[0])}"
    return format_count(len(names), "virtual host")


def _member_rows(membership: admin_pb2.Membership) -> Rows:
    return [
        (
            describe_member(view.member),
            role_of(view.member),
            f"{view.lag_entries:,}" if view.HasField("lag_entries") else "-",
            state_of(membership, view),
        )
        for view in membership.members
    ]


async def measure(watcher: ClusterPoller) -> ClusterStatistics:
    """Poll twice to compute the rates, and close the poller.

    Raises:
        CommandFailed: a poll failed.
    """
    try:
        await watcher.poll()
        await asyncio.sleep(EVERY_S)
        return await watcher.poll()
    except UnavailableError as error:
        raise CommandFailed(str(error)) from error
    finally:
        await watcher.close()


async def print_once(watcher: ClusterPoller) -> None:
    """Print all tables once, for a pipe or a file, or raise CommandFailed."""
    figures = await measure(watcher)
    print(figures.headline)
    for columns, rows in ((figures.queue_columns, figures.queues), (MEMBER_COLUMNS, figures.members)):
        if rows:
            print("\n" + "\n".join(format_table([columns, *rows])))
