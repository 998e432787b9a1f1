"""`sybline login` and `sybline logout`: a login that is kept on this machine for later commands."""

import argparse
import os
from typing import Any, Final

from sybline.cli.client_command import add_client_arguments, run_client
from sybline.cli.connection_arguments import (
    NoCredentials,
    add_profile_argument,
    load_kept_login,
    load_new_login,
    name_profile,
)
from sybline.cli.parsers import add_command
from sybline.cli.profiles import Profile, read_profile, remove_profile, write_profile
from sybline.client.access import Access

_TIMEOUT_S: Final = 30.0
_LOG_OUT_S: Final = 10.0
_EXAMPLES: Final = """\
examples:
  sybline login --server orders:2221 --ca ca.crt --user ann      asks for the password
  sybline queues list                                            needs no arguments now
  sybline login --profile test --server test-orders:2221         a second one, beside it
  sybline queues list --profile test                             or SYB_PROFILE=test
  sybline login                                                  again, when it has ended

Address, user, paths of certificates and a token are kept in ~/.config/sybline, readable for you alone; the password is
not. Each command lets the token last longer. Arguments and the variables SYB_PASSWORD and SYB_TOKEN outweigh what is
kept. With --server and without --profile, nothing that is kept is used: no token goes to another cluster.
"""


def add_to(commands: Any) -> None:
    """Add both commands to the parser's."""
    parser = add_command(commands, "login", "log in, for later commands without arguments", examples=_EXAMPLES)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S, is_login=True)
    parser.set_defaults(run=run_login)
    parser = add_command(commands, "logout", "end a login that `sybline login` has kept, and forget it")
    add_profile_argument(parser)
    parser.set_defaults(run=run_logout)


def run_login(arguments: argparse.Namespace) -> int:
    """Log in, keep the login and return the exit status."""
    return run_client(
        arguments, lambda access: _log_in(arguments, access), if_stopped="nothing was kept", load=load_new_login
    )


def _log_in(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.member_client import open_kept_session
    from sybline.cli.stopping import run_until_stopped
    from sybline.cli.tables import show_span

    token, ends_in_ms = run_until_stopped(open_kept_session(access, timeout_s=arguments.timeout))
    files = {name: path and path.absolute() for name in ("ca", "cert", "key") if (path := getattr(arguments, name))}
    profile = Profile(arguments.profile, access.addresses, access.user, token, **files)
    write_profile(profile, os.environ)
    print(f"{profile.user} is logged in at {', '.join(profile.servers)} for {show_span(round(ends_in_ms, -3))}")
    return 0


def run_logout(arguments: argparse.Namespace) -> int:
    """End and forget a login, and return the exit status."""
    return run_client(arguments, _log_out, if_stopped="the login is forgotten; it ends by itself", load=_forget)


def _forget(arguments: argparse.Namespace) -> Access:
    """Forget a login, and return its access, to end the session with."""
    name = name_profile(arguments)
    profile = read_profile(name, os.environ)
    if profile is None:
        raise NoCredentials(f"there is no login {name}")
    remove_profile(name, os.environ)
    return load_kept_login(profile)


def _log_out(access: Access) -> int:
    from sybline.cli.member_client import CommandFailed, end_kept_session
    from sybline.cli.stopping import run_until_stopped

    try:
        run_until_stopped(end_kept_session(access, timeout_s=_LOG_OUT_S))
    except CommandFailed as error:
        raise CommandFailed(f"the login is forgotten here, and ends by itself: {error}") from error
    print(f"{access.user} is logged out")
    return 0
