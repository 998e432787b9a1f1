"""`sybline login` and `sybline logout`: save a login on this machine for later commands, and remove it."""

import argparse
import os
from typing import Any, Final

from sybline.cli.arguments import UsageError, add_command
from sybline.cli.connection import load_access_for_login_command, load_saved_login, select_profile_name
from sybline.cli.connection_flags import add_profile_argument, add_vhost_argument
from sybline.cli.profiles import Profile, read_profile, remove_profile, write_profile
from sybline.cli.runner import add_client_arguments, run_client
from sybline.client.connections.access import Access
from sybline.conventions.identities import is_jwt

_TIMEOUT_S: Final = 30.0
_LOG_OUT_S: Final = 10.0
_EXAMPLES: Final = """\
examples:
  sybline login --server orders:2221 --ca ca.crt --user ann      prompts for the password
  sybline queues list                                            needs no arguments now
  sybline login --profile test --server test-orders:2221         save a second login
  sybline queues list --profile test                             or SYB_PROFILE=test
  sybline login                                                  log in again after expiry

The address, user, virtual host, certificate paths and token are saved in ~/.config/sybline, readable only by you. The
password is not saved. Each command renews the token. Arguments, SYB_PASSWORD, SYB_TOKEN and SYB_VHOST override the
saved values. With --server and without --profile, the saved login is not used, so its token is never sent to another
cluster.
"""


def add_to(commands: Any) -> None:
    """Register both commands."""
    parser = add_command(commands, "login", "log in and save the login for later commands", examples=_EXAMPLES)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S, is_login=True)
    add_vhost_argument(parser)
    parser.set_defaults(run=run_login)
    parser = add_command(commands, "logout", "end and delete a saved login")
    add_profile_argument(parser)
    parser.set_defaults(run=run_logout)


def run_login(arguments: argparse.Namespace) -> int:
    """Log in, save the login and return the exit status."""
    return run_client(
        arguments,
        lambda access: _log_in(arguments, access),
        if_stopped="nothing was saved",
        load=load_access_for_login_command,
    )


def _log_in(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.member_client import open_saved_session
    from sybline.cli.output import format_duration
    from sybline.cli.signals import run_until_stopped

    token, me = run_until_stopped(open_saved_session(access, timeout_s=arguments.timeout))
    files = {name: path and path.absolute() for name in ("ca", "cert", "key") if (path := getattr(arguments, name))}
    is_by_token = access.token_file is not None or is_jwt(access.password)
    profile = Profile(
        arguments.profile, access.addresses, me.username, token, vhost=access.vhost, is_by_token=is_by_token, **files
    )
    write_profile(profile, os.environ)
    ends_in_ms = me.token_ends_in_ms
    print(f"{profile.user} is logged in at {', '.join(profile.servers)} for {format_duration(round(ends_in_ms, -3))}")
    return 0


def run_logout(arguments: argparse.Namespace) -> int:
    """Delete a saved login, end its session, and return the exit status."""
    return run_client(
        arguments,
        _log_out,
        if_stopped="the saved login is deleted, and its session will expire",
        load=_delete_saved_login,
    )


def _delete_saved_login(arguments: argparse.Namespace) -> Access:
    """Delete a saved login, and return its connection parameters so that the session can be ended."""
    name = select_profile_name(arguments)
    profile = read_profile(name, os.environ)
    if profile is None:
        raise UsageError(f"there is no saved login {name}")
    remove_profile(name, os.environ)
    return load_saved_login(profile)


def _log_out(access: Access) -> int:
    from sybline.cli.member_client import CommandFailed, end_saved_session
    from sybline.cli.signals import run_until_stopped

    try:
        run_until_stopped(end_saved_session(access, timeout_s=_LOG_OUT_S))
    except CommandFailed as error:
        raise CommandFailed(
            "the saved login is deleted, but the logout failed, so its session may stay valid until it expires: "
            f"{error}"
        ) from error
    print(f"{access.user} is logged out")
    return 0
