"""The implementation of `sybline move`. Progress goes to standard error."""

import asyncio
import os
import sys
import threading
from argparse import Namespace
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from typing import Final
from urllib.parse import urlsplit

from sybline.cli.arguments import UsageError
from sybline.cli.credentials import load_secret
from sybline.cli.output import CommandResult, format_result, format_table
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS
from sybline.cli.signals import StoppedBySignal, run_until_stopped
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import ManagementApi
from sybline.migration.connection import AmqpEndpoint
from sybline.migration.queue_move import QueueReport
from sybline.migration.recount import Recount
from sybline.migration.vhost_move import FAILURES, Broker, MoveOptions, VhostMove, assign_queues_to_workers
from sybline.util.text import escape_controls, trim

_PROGRESS_S: Final = 2.0
_AMQP_PORTS: Final = {"amqp": 5672, "amqps": 5671}


def run(arguments: Namespace) -> int:
    """Run the command, print its report or error, and return the exit status."""
    try:
        moves, recount = _plan_moves(arguments)
    except (UsageError, InvalidDefinitions) as error:
        _print_notice(str(error))
        return WRONG_ARGUMENTS_STATUS
    stopped_status = 0
    try:
        result = run_until_stopped(_move_and_recount_source(moves, recount))
    except StoppedBySignal as error:
        _print_notice(f"stopped by {error}; run the command again for the rest")
        stopped_status = error.status
        result = _build_result(_list_reports(moves), _list_problems(moves))
    print(format_result(result, arguments.output))
    return stopped_status or result.status


def _plan_moves(arguments: Namespace) -> tuple[list[VhostMove], Recount]:
    if arguments.target_vhost and len(arguments.vhost) != 1:
        raise UsageError("--target-vhost needs exactly one --vhost")
    if arguments.idle and not arguments.follow:
        raise UsageError("--idle needs --follow; without that, idle queues are always moved")
    source, target = _find_broker(arguments, "source"), _find_broker(arguments, "target")
    queues = source.api.fetch_queues()
    for field, what, names in (("vhost", "queue in vhost", arguments.vhost), ("name", "queue", arguments.queue)):
        queues = [each for each in queues if not names or getattr(each, field) in names]
        if unknown := {*names} - {getattr(each, field) for each in queues}:
            raise UsageError(f"{source.api.where} has no {what} {min(unknown)} that {source.api.user} may see")
    if not queues:
        raise UsageError(f"{source.api.where} has no queue that {source.api.user} may see")
    moves_idle = arguments.idle or not arguments.follow
    options = MoveOptions(arguments.timeout, {*arguments.queue}, arguments.target_vhost, arguments.follow, moves_idle)
    limited = _find_vhosts_with_limits(source) | (at_target := _find_vhosts_with_limits(target))
    limited.update(arguments.vhost if arguments.target_vhost in at_target else ())
    moves = [VhostMove(share, source, target, options) for share in assign_queues_to_workers(queues, limited)]
    return moves, Recount(source, arguments.vhost, arguments.queue)


def _find_vhosts_with_limits(broker: Broker) -> set[str]:
    with suppress(InvalidDefinitions):  # A user that may not read the limits can still move messages.
        return broker.api.fetch_connection_limited_vhosts()
    return set()


def _find_broker(arguments: Namespace, side: str) -> Broker:
    url, amqp, file, ca, cert = (
        getattr(arguments, side + each) for each in ("", "_amqp", "_password_file", "_ca", "_cert")
    )
    password = load_secret(file) if file else os.environ.get(f"{side.upper()}_PASSWORD", "")
    api = ManagementApi(trim(url), password=password, ca=ca, certificate=cert, timeout_s=arguments.timeout, side=side)
    host, port, has_tls = _parse_amqp_url(side, amqp) if amqp else (api.host, api.fetch_amqp_port(), api.has_tls)
    if port is None:
        advice = f"turn it on, or name it with --{side}-amqp"
        raise UsageError(f"{api.where} reports no AMQP listener {'with' if has_tls else 'without'} TLS; {advice}")
    return Broker(api, AmqpEndpoint(side, host, port, api.user, api.password, arguments.timeout, has_tls, ca, cert))


def _parse_amqp_url(side: str, url: str) -> tuple[str, int, bool]:
    invalid = UsageError(f"--{side}-amqp must be amqp://HOST:PORT or amqps://HOST:PORT, without a user or a path")
    try:
        parts = urlsplit(trim(url))
        host, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError:
        raise invalid from None
    if parts.scheme not in _AMQP_PORTS or not host or "@" in url or parts.path.strip("/") or parts.query:
        raise invalid
    return host, port or _AMQP_PORTS[parts.scheme], parts.scheme == "amqps"


async def _move_and_recount_source(moves: Sequence[VhostMove], recount: Recount) -> CommandResult:
    await _run_moves_in_threads(moves)
    reports, problems, stop = _list_reports(moves), _list_problems(moves), threading.Event()
    try:
        if not problems:
            _print_notice("counting the source again")
            problems = await asyncio.to_thread(recount.find_held_messages, {each.vhost for each in moves})
            reports = await asyncio.to_thread(recount.update_reports, reports, stop)
    except FAILURES as error:
        problems = sorted({(each.vhost, f"the last count has failed: {error}") for each in moves})
    finally:
        stop.set()
    return _build_result(reports, problems)


async def _run_moves_in_threads(moves: Sequence[VhostMove]) -> None:
    """Run each move in a thread. If cancelled, let the threads finish their batches, which avoids duplicates."""
    stop, shown = threading.Event(), set[str]()
    with ThreadPoolExecutor(len(moves), "move") as pool:
        running = {asyncio.wrap_future(pool.submit(each.run, stop)) for each in moves}
        try:
            while True:
                done, running = await asyncio.wait(running, timeout=_PROGRESS_S)
                for each in done:
                    each.result()
                if not running:
                    return
                lines = _describe_progress(_list_reports(moves), _list_problems(moves))
                for line in (each for each in lines if each not in shown):
                    _print_notice(line)
                shown = {*lines}
        finally:
            stop.set()


def _list_reports(moves: Sequence[VhostMove]) -> list[QueueReport]:
    reports = [report for each in moves for report in each.reports.copy().values()]
    return sorted(reports, key=lambda each: (each.vhost, each.name))


def _list_problems(moves: Sequence[VhostMove]) -> list[tuple[str, str]]:
    return sorted({(each.vhost, each.problem) for each in moves if each.problem})


def _describe_progress(reports: Sequence[QueueReport], problems: Sequence[tuple[str, str]]) -> list[str]:
    """Return a line for each problem, and then the totals."""
    moved, left = sum(each.moved for each in reports), sum(each.left for each in reports)
    return [
        *(f"vhost {each.vhost}: queue {each.name}: {reason}" for each in reports for reason in each.reasons),
        *(
            f"vhost {each.vhost}: queue {each.name}: its messages now come from the exchange {each.exchange}; a "
            "program that retries through it, such as Celery, needs the permission to write to it"
            for each in reports
            if each.exchange
        ),
        *(f"vhost {vhost}: {text}" for vhost, text in problems),
        f"{moved:,} moved, {'an unknown number' if problems else f'{left:,}'} left at the source",
    ]


def _build_result(reports: Sequence[QueueReport], problems: Sequence[tuple[str, str]]) -> CommandResult:
    errors = [{"vhost": vhost, "error": text} for vhost, text in problems]
    rows = [(each.vhost, each.name, f"{each.moved:,}", f"{each.left:,}") for each in reports if each.moved or each.left]
    table = [*format_table([("VHOST", "QUEUE", "MOVED", "LEFT"), *rows]), ""] if rows else []
    is_unfinished = bool(errors) or any(each.left or each.reasons for each in reports)
    data = {"queues": [*map(asdict, reports)], "errors": errors}
    return CommandResult(data, "\n".join([*table, *_describe_progress(reports, problems)]), int(is_unfinished))


def _print_notice(text: str) -> None:
    print(f"sybline: {escape_controls(text)}", file=sys.stderr, flush=True)
