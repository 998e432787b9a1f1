"""The arguments that say where settings come from, for all commands that load them."""

import argparse
import os
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

from sybline.util.text import trim, trim_path

if TYPE_CHECKING:  # parsing `--help` needs none of it
    from sybline.config import Loaded

WRONG_SETTINGS_STATUS = 2


def add_settings_arguments(parser: argparse.ArgumentParser) -> None:
    """Add --config and --set."""
    parser.add_argument(
        "--config", metavar="FILE", type=trim_path, help="YAML file (default: $SYBLINE_CONFIG, or none)"
    )
    parser.add_argument(
        "--set",
        metavar="KEY=VALUE",
        action="append",
        default=[],
        type=_parse_override,
        help="override one setting of the file or the environment, such as listen.grpc_port=2221",
    )


def load(arguments: argparse.Namespace) -> "Loaded | None":
    """Return the settings. If they are invalid, print every problem and return None."""
    from sybline.config import ConfigError

    try:
        return load_or_raise(arguments)
    except ConfigError as error:
        print_lines(error.problems)
        return None


def load_or_raise(arguments: argparse.Namespace) -> "Loaded":
    """Return the settings.

    Raises:
        ConfigError: the settings are invalid.
    """
    from sybline.config import load_settings

    return load_settings(arguments.config, os.environ, dict(arguments.set))


def print_lines(lines: Iterable[str], *, kind: str = "") -> None:
    """Print problems or warnings on standard error."""
    for line in lines:
        print(f"sybline: {kind}{line}", file=sys.stderr)


def _parse_override(text: str) -> tuple[str, str]:
    key, sign, value = text.partition("=")
    if not sign:
        raise argparse.ArgumentTypeError(f"{text!a} is not KEY=VALUE")
    return trim(key), value  # not trimmed: white space may be part of an existing file's name
