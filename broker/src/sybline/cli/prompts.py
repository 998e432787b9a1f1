"""Asks for passwords and confirmations at the terminal."""

import argparse
import getpass
import sys

from sybline.cli.arguments import UsageError, require_utf8
from sybline.conventions.passwords import check_typed_password
from sybline.util.text import escape_controls


def ask_new_password(name: str) -> str:
    """Prompt twice for a new password, or raise UsageError."""
    if not sys.stdin or not sys.stdin.isatty():
        raise UsageError(f"no new password for {name}: give --new-password-file")
    new = ask_password(f"new password of {name}: ")
    check_typed_password(new, UsageError)
    if ask_password("repeat the password: ") != new:
        raise UsageError("the passwords do not match; nothing was done")
    return new


def ask_password(prompt: str) -> str:
    """Prompt for a password at the terminal, without echo.

    Raises:
        UsageError: the input ended, or the password is not UTF-8.
    """
    try:
        return require_utf8(getpass.getpass(prompt))
    except (UnicodeDecodeError, argparse.ArgumentTypeError) as error:
        raise UsageError("the password is not UTF-8 text") from error
    except EOFError as error:
        raise UsageError("no password was entered") from error


def is_confirmed(question: str) -> bool:
    """Ask a question, or raise UsageError if there is no terminal."""
    if not sys.stdin or not sys.stdin.isatty():
        raise UsageError(f"{question} There is no terminal to prompt on; confirm with --yes")
    try:
        return input(f"{escape_controls(question, is_multiline=True)} [y/N] ").strip().lower() in ("y", "yes")
    except EOFError:
        return False
