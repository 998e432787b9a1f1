"""`sybline config check`: reports every error and warning that `serve` would, without starting a member."""

import argparse
from typing import TYPE_CHECKING, Any

from sybline.cli.arguments import (
    WRONG_SETTINGS_STATUS,
    add_command,
    add_group,
    add_settings_arguments,
    load_settings_or_raise,
    print_diagnostics,
)

if TYPE_CHECKING:
    from sybline.config.settings import Settings

_EXAMPLES = """\
examples:
  sybline config check --config member-1.yaml
  SERVER_PORT=2221 RAFT_NODE_ID=1 SYBLINE_ADMIN_PASSWORD_FILE=password sybline config check

Exit status 0: `sybline serve` would start with these settings, which are printed without secrets.
Exit status 2: it would not; each problem is one line on standard error.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    actions = add_group(commands, "config", "validate a member's configuration")
    parser = add_command(
        actions,
        "check",
        "validate the configuration and print the effective settings",
        description="Validate the file, the environment and --set together, and print the effective settings.",
        examples=_EXAMPLES,
    )
    add_settings_arguments(parser)
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Print the effective settings and their sources, or every problem."""
    from sybline.config import ConfigError
    from sybline.config.keys import KEYS, format_setting_value, value_of

    try:
        loaded = load_settings_or_raise(arguments)
    except ConfigError as error:
        print_diagnostics(error.problems)
        print_diagnostics(() if error.settings is None else _check_files(error.settings))
        print_diagnostics(error.warnings, kind="warning: ")
        return WRONG_SETTINGS_STATUS
    problems = _check_files(loaded.settings)
    print_diagnostics(problems)
    print_diagnostics(loaded.warnings, kind="warning: ")
    if problems:
        return WRONG_SETTINGS_STATUS
    rows = [
        (key.name, format_setting_value(value_of(loaded.settings, path)), loaded.names.get(path, "default"))
        for path, key in KEYS.items()
    ]
    widths = [max(len(row[column]) for row in rows) for column in (0, 1)]
    for path, value, name in rows:
        print(f"{path:<{widths[0]}} = {value:<{widths[1]}}  # {name}")
    return 0


def _check_files(settings: "Settings") -> list[str]:
    """Read certificates, keys and definitions as `serve` would, and return a line for each problem."""
    problems: list[str] = []
    has_redis = settings.sessions.store == "redis"
    if settings.tls.enabled or has_redis:
        problems += _check_tls(settings, has_redis=has_redis)
    if settings.definitions_file is not None:
        from sybline.definitions.model import InvalidDefinitions
        from sybline.definitions.startup import load_definitions

        try:
            load_definitions(settings.definitions_file)
        except InvalidDefinitions as error:
            problems.append(str(error))
    return problems


def _check_tls(settings: "Settings", *, has_redis: bool) -> tuple[str, ...]:
    from sybline.clock import SystemClock
    from sybline.config.login_settings import load_token_verifier
    from sybline.config.tls_settings import load_tls
    from sybline.tls.files import ErrorCollector, TlsFileError

    refusals = ErrorCollector()
    with refusals:
        load_tls(settings, SystemClock())
    with refusals:
        load_token_verifier(settings, SystemClock())
    with refusals:
        if has_redis:
            from sybline.config.redis_options import store_options

            store_options(settings)
    try:
        refusals.raise_if_any()
    except TlsFileError as error:
        return error.texts
    return ()
