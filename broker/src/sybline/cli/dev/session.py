"""One run of `sybline dev`: start the members, print their addresses, watch them, and stop all of them."""

import asyncio
import contextlib
import errno
import json
import os
import signal
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.addresses import format_amqp_url
from sybline.auth.first_admin import read_password_file
from sybline.cli.dev.cluster import (
    ADMIN,
    ALL_INTERFACES,
    AMQP_PORT,
    DevError,
    DevOptions,
    busy_port_warnings,
    ignored_login_warnings,
    plan_cluster,
)
from sybline.cli.dev.demo import DemoFailed, DemoRejected, run_demo
from sybline.cli.dev.guest import GUEST, GuestError, marker_path, reconcile_guest
from sybline.cli.dev.processes import MemberExited, MemberSupervisor
from sybline.cli.runner import INTERRUPTED_STATUS
from sybline.client.connections.access import Access, load_certificates
from sybline.config import load_settings
from sybline.config.settings import Settings
from sybline.console.serving import serve
from sybline.util.shell import flag_words, format_command


def run_cluster(options: DevOptions, *, as_json: bool, restart: bool, with_demo: bool) -> int:
    """Run the cluster until it is stopped; return the exit status."""
    try:
        plans = plan_cluster(options, os.environ)
    except DevError as error:
        for line in str(error).splitlines():
            _print_error(line)
        return 1
    for warning in (*ignored_login_warnings(options, os.environ), *busy_port_warnings(options, plans)):
        _print_error(warning)
    fleet = MemberSupervisor(plans, report=_print_error)
    session = _DevSession(fleet, options, as_json=as_json, restart=restart, with_demo=with_demo)
    return asyncio.run(session.run())


_PROGRAM: Final = """\
import asyncio
from pathlib import Path

import sybline

async def main():
    password = Path({password_file!r}).read_text().strip()
    async with sybline.connect({address!r}, username={user!r}, password=password{trust}) as broker:
        await broker.create_queue("jobs")
        await broker.publish("jobs", b"hello")
        async for message in broker.consume("jobs"):
            async with message:
                print(message.body)
            break

asyncio.run(main())"""


def _print_error(line: str) -> None:
    print(f"sybline dev: {line}", file=sys.stderr, flush=True)


class _DevSession:
    """Runs the development cluster and its console from startup to shutdown."""

    def __init__(
        self, fleet: MemberSupervisor, options: DevOptions, *, as_json: bool, restart: bool, with_demo: bool
    ) -> None:
        self._fleet = fleet
        self._password_file = options.password_file
        self._console_host = options.listen_host if options.on_all_interfaces else _HOST
        self._console_port = options.console_port
        self._has_any_amqp_port = options.preferred_port(AMQP_PORT, 1) is None
        self._with_guest = options.with_guest
        self._guest_marker = marker_path(options.directory)
        self._as_json = as_json
        self._restart = restart
        self._with_demo = with_demo
        self._stop = asyncio.Event()
        self._is_forced = False

    async def run(self) -> int:
        """Serve until a signal comes or no member is left, then stop every member."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, self._interrupt)
        serving = asyncio.create_task(self._serve())
        stopping = asyncio.create_task(self._stop.wait())
        await asyncio.wait({serving, stopping}, return_when=asyncio.FIRST_COMPLETED)
        for task in (serving, stopping):
            task.cancel()
        await asyncio.wait({serving, stopping})
        await self._fleet.stop()
        if self._is_forced:
            return INTERRUPTED_STATUS
        return 0 if serving.cancelled() else serving.result()

    def _interrupt(self) -> None:
        if self._stop.is_set():
            self._is_forced = True
            self._fleet.kill_all()
        else:
            self._stop.set()
            if not self._as_json:
                _print_error("stopping; press Ctrl-C again to kill the members")

    async def _serve(self) -> int:
        """Start the members, print their addresses and serve. Return 1 if startup fails or all members exit."""
        try:
            await self._fleet.start()
            await self._fleet.wait_ready()
            if not self._fleet.members:
                raise MemberExited("no member is left: all were removed from the cluster")
            # Set only now, because otherwise a member that cannot start would be started again and again.
            self._fleet.restarts = self._restart
            self._fleet.stop_s += _extra_drain_s(self._member_settings())
            await self._reconcile_guest()
            if self._with_demo:
                await self._run_demo()
            amqp = self._amqp_url()
        except (MemberExited, TimeoutError, DemoFailed, GuestError) as error:
            _print_error(str(error))
            return 1
        except OSError as error:
            _print_error(f"{error.filename}: {error.strerror}" if error.filename else str(error))
            return 1
        addresses = [member.plan.grpc_address for member in self._fleet.members.values()]
        async with serving_console(addresses, self._ca_path(), self._console_host, self._console_port) as console:
            print(self._as_json_line(console, amqp) if self._as_json else self._as_text(console, amqp), flush=True)
            await self._fleet.wait_until_all_exited()
        _print_error("no member is left")
        return 1

    async def _reconcile_guest(self) -> None:
        """Add or delete the user guest. Failing to delete it, for example after a password change, is a warning."""
        plans = [member.plan for member in self._fleet.members.values()]
        login = ADMIN, read_password_file(self._password_file)
        try:
            await reconcile_guest(plans, login, self._guest_marker, wanted=self._with_guest)
        except GuestError as error:
            if self._with_guest:
                raise
            command = format_command("sybline", "users", "delete", GUEST)
            _print_error(f"{error}; run `{command}`, and remove {self._guest_marker}")

    async def _run_demo(self) -> None:
        """Run the demo. The cluster keeps running if it rejects the demo, for example after a password change."""
        password = self._password_file.read_text().strip()
        try:
            await run_demo(self._fleet, ADMIN, password, say=self._print_line)
        except DemoRejected as error:
            _print_error(f"no demo: {error}")

    def _print_line(self, line: str) -> None:
        print(line, file=sys.stderr if self._as_json else sys.stdout, flush=True)

    def _member_settings(self) -> Settings:
        """Return the first member's settings, including those from the user's environment."""
        return load_settings(None, next(iter(self._fleet.members.values())).plan.environment).settings

    def _amqp_url(self) -> str:
        """Return the first member's AMQP URL, with the administrator's login."""
        first = next(iter(self._fleet.members.values())).plan
        settings = self._member_settings()  # The user may have set the virtual host.
        return format_amqp_url(
            first.amqp_address,
            ADMIN,
            read_password_file(self._password_file),
            has_tls=settings.tls.enabled,
            virtual_host=settings.amqp.virtual_host,
        )

    def _as_json_line(self, console: str, amqp: str) -> str:
        members = [
            {
                "id": member.plan.id,
                "grpc": member.plan.grpc_address,
                "http": member.plan.http_address,
                "rest": member.plan.rest_address,
                "amqp": member.plan.amqp_address,
                "management": member.plan.management_address,
                "pid": member.pid,
            }
            for member in self._fleet.members.values()
        ]
        admin = {"username": ADMIN, "password_file": str(self._password_file)}
        ca = self._ca_path()
        trust = {"ca": str(ca)} if ca else {}
        return json.dumps({"members": members, "admin": admin, "console": console, "amqp": amqp, **trust})

    def _ca_path(self) -> Path | None:
        return next(iter(self._fleet.members.values())).plan.ca_path

    def _as_text(self, console: str, amqp: str) -> str:
        """Return the startup banner: the members' addresses, and example commands that work in any directory."""
        members = self._fleet.members
        first = next(iter(members.values())).plan
        ca = self._ca_path()
        server = "" if first.grpc_address.endswith(":2221") else first.grpc_address
        flags = *flag_words("--server", server), *flag_words("--ca", ca or "")
        program = Path(sys.executable).with_name("sybline")
        return "\n".join(
            [
                f"{len(members)} member{'s' * (len(members) > 1)} serving until Ctrl-C:",
                *(
                    f"  member {number}: gRPC {member.plan.grpc_address}, {member.plan.http_url}, pid {member.pid}"
                    for number, member in members.items()
                ),
                f"REST: {first.rest_url}",
                f"AMQP: {amqp}{' (on a free port; --amqp-port sets it)' if self._has_any_amqp_port else ''}",
                f"Management API: {first.management_url}",
                *([f"Guest: user {GUEST}, password {GUEST}, from this machine only"] if self._with_guest else []),
                f"Console: {console}, user {ADMIN}, password in {self._password_file}",
                f"Logs: {first.log_path.with_name('member-*.log')}",
                "",
                "Try it in another terminal:",
                f"  export SYB_PASSWORD=$({format_command('cat', self._password_file)})    # of user {ADMIN}",
                f"  {format_command(program, 'publish', *flags, '--create', 'orders', 'hello')}",
                f"  {format_command(program, 'consume', *flags, 'orders')}",
                "",
                f"Or from a program, with {sys.executable}:",
                "",
                self._example_program(first.grpc_address, ca),  # not indented, so that it can be pasted into a file
            ]
        )

    def _example_program(self, address: str, ca: Path | None) -> str:
        """Return a program that publishes and consumes on this cluster."""
        trust = f", ca={str(ca)!r}" if ca else ""
        return _PROGRAM.format(address=address, user=ADMIN, password_file=str(self._password_file), trust=trust)


# --- the web console ---

_HOST = "localhost"
_TAKEN = (errno.EADDRINUSE, errno.EACCES)


@contextlib.asynccontextmanager
async def serving_console(addresses: Sequence[str], ca: Path | None, host: str, port: int) -> AsyncIterator[str]:
    """Serve the console for the duration of a block, and yield its address.

    If the port is in use, take any free one.
    """
    access = Access(tuple(addresses), "", "", tls=None if ca is None else load_certificates(ca, None))
    try:
        serving, url = await _start_console(access, host, port)
    except OSError as error:
        if error.errno not in _TAKEN:
            raise
        serving, url = await _start_console(access, host, 0)
    try:
        yield url.replace(ALL_INTERFACES, _HOST)
    finally:
        serving.cancel()
        await asyncio.wait({serving})


async def _start_console(access: Access, host: str, port: int) -> tuple[asyncio.Task[None], str]:
    url = asyncio.get_running_loop().create_future()
    # Without TLS, --all-interfaces asks for passwords in plain text on every port.
    serving = asyncio.create_task(serve(access, f"{host}:{port}", is_secure=bool(access.tls), say=url.set_result))
    await asyncio.wait({serving, url}, return_when=asyncio.FIRST_COMPLETED)
    if serving.done():
        serving.result()
    return serving, url.result()


def _extra_drain_s(settings: Settings) -> float:
    """Return how much longer than by default a member with these settings may take to stop."""
    grpc_s, amqp_s = settings.grpc.drain_s - limits.DRAIN_S_DEFAULT, settings.amqp.drain_s - limits.AMQP_DRAIN_S_DEFAULT
    return max(0.0, grpc_s) + max(0.0, amqp_s)
