"""Shared argparse helpers: value parsers, commands and groups, and the arguments that load a member's settings.

An error about a value says which values are allowed. Commands accept no abbreviated options.
"""

import argparse
import os
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from sybline.util.byte_sizes import to_bytes
from sybline.util.choices import to_choice
from sybline.util.durations import parse_seconds
from sybline.util.text import trim, trim_path

if TYPE_CHECKING:  # `--help` must not import the settings
    from sybline.config import LoadedSettings

_DAY_S: Final = 86_400
_LOOKS_LIKE_MS: Final = 1_000
_DIGITS_MAX: Final = 20
_FIELD_MAX: Final = (1 << 64) - 1  # the largest number in a call
_INT32: Final = range(-(1 << 31), 1 << 31)
_HIDDEN: Final = "***"
_SECRET_OPTION: Final = re.compile(r"(?i)-p|--?[\w-]*(pass(word|wd)?|token|secret|pepper)")
_SECRET_IN_WORD: Final = re.compile(
    r"(?is)(?:password|token|secret|pepper)[=:\s]+(.+)"  # --password=…
    r"|^(?:[^/]*//)?[^:/]*:(.+)@"  # sybline://user:…@host
)


class UsageError(Exception):
    """An argument is missing or invalid, such as the password or a file. The text says what to pass."""


def redact_secrets(message: str, words: Sequence[str]) -> str:
    """Mask secrets from the command line `words` in a usage error. No option takes one, but users try it."""
    secrets = [word for before, word in pairwise(words) if _SECRET_OPTION.fullmatch(before) and word[:2] != "--"]
    secrets += [found[1] or found[2] for word in words if (found := _SECRET_IN_WORD.search(word))]
    for secret in filter(None, secrets):
        for spelling in (secret, repr(secret)[1:-1], ascii(secret)[1:-1]):
            message = re.sub(rf"(?<![\w-]){re.escape(spelling)}(?![\w-])", _HIDDEN, message)
    return message


def require_utf8(text: str) -> str:
    """Return an argument or environment value unchanged if it is valid UTF-8, which Python does not check.

    Raises:
        argparse.ArgumentTypeError: the text is not UTF-8.
    """
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise argparse.ArgumentTypeError(f"{os.fsencode(text)!r} is not UTF-8 text") from error
    return text


def parse_text(text: str) -> str:
    """Check that an argument is UTF-8, and trim surrounding whitespace, as is done for settings."""
    return trim(require_utf8(text))


def integer_parser(first: int, last: int | None = None, *, is_size: bool = False) -> Callable[[str], int]:
    """Return a parser for integers from `first` to `last`, which defaults to the largest uint64."""
    allowed = f"a whole number from {first}" + ("" if last is None else f" to {last}")
    allowed += ", or a size such as 10GiB" * is_size

    def parse(text: str) -> int:
        digits = str(to_bytes(trim(text))) if is_size else trim(text)
        if digits.isascii() and digits.isdecimal() and len(digits) <= _DIGITS_MAX:
            number = int(digits)
            if first <= number <= (_FIELD_MAX if last is None else last):
                return number
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")

    return parse


def parse_int32(text: str) -> int:
    """Parse an int32, such as a priority.

    Raises:
        argparse.ArgumentTypeError: the text is not a whole number in that range.
    """
    digits = trim(text)
    if re.fullmatch(r"-?[0-9]{1,10}", digits) and int(digits) in _INT32:
        return int(digits)
    allowed = f"a whole number from {_INT32[0]} to {_INT32[-1]}"
    raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")


def seconds(text: str) -> float:
    """Parse a positive duration of at most one day.

    Raises:
        argparse.ArgumentTypeError: the text is not a duration in that range.
    """
    parsed = parse_seconds(text) or 0.0
    if not 0 < parsed <= _DAY_S:
        allowed = f"seconds, more than 0 and at most {_DAY_S}, or a duration such as 500ms or 5min"
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")
    return parsed


def warn_of_missing_unit(text: str, *, at_least: int = _LOOKS_LIKE_MS) -> None:
    """Warn about a large duration without a unit: it is read as seconds, but RabbitMQ uses milliseconds."""
    number = trim(text)
    if number.isascii() and number.isdecimal() and int(number) >= at_least:
        print_diagnostics(
            [f"{number} has no unit, so it is seconds; for milliseconds, write {number}ms"], kind="warning: "
        )


def choice_kwargs(choices: Sequence[str]) -> dict[str, Any]:
    """Return the `add_argument` keyword arguments for an option whose value is one of `choices`."""
    return {"choices": choices, "type": lambda text: to_choice(text, choices)}


# --- commands ---


def add_command(
    commands: Any,
    name: str,
    text: str,
    *,
    description: str = "",
    examples: str = "",
) -> Any:
    """Add a command and return its parser. `description` heads the command's own help; it defaults to `text`."""
    return commands.add_parser(
        name,
        help=text,
        description=description or f"{text[0].upper()}{text[1:]}.",
        epilog=examples,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )


def add_group(commands: Any, name: str, text: str, examples: str = "") -> Any:
    """Add a group of commands, and return the object to which its subcommands are added."""
    parser = add_command(commands, name, text, examples=examples)
    return parser.add_subparsers(title="commands", metavar="COMMAND", required=True)


# --- settings ---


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


def load_settings_or_report(arguments: argparse.Namespace) -> "LoadedSettings | None":
    """Return the settings. If they are invalid, print every problem and return None."""
    from sybline.config import ConfigError

    try:
        return load_settings_or_raise(arguments)
    except ConfigError as error:
        print_diagnostics(error.problems)
        return None


def load_settings_or_raise(arguments: argparse.Namespace) -> "LoadedSettings":
    """Return the settings.

    Raises:
        ConfigError: the settings are invalid.
    """
    from sybline.config import load_settings

    return load_settings(arguments.config, os.environ, dict(arguments.set))


def print_diagnostics(lines: Iterable[str], *, kind: str = "") -> None:
    """Print problems or warnings on standard error."""
    for line in lines:
        print(f"sybline: {kind}{line}", file=sys.stderr)


def _parse_override(text: str) -> tuple[str, str]:
    key, sign, value = text.partition("=")
    if not sign:
        raise argparse.ArgumentTypeError(f"{text!a} is not KEY=VALUE")
    return trim(key), value  # not trimmed: white space may be part of an existing file's name
