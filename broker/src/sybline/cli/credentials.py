"""Reads passwords and tokens from files and environment variables."""

import argparse
import os
from pathlib import Path
from typing import Final

from sybline.cli.arguments import UsageError, require_utf8
from sybline.client.connections import environment as variables
from sybline.client.connections.access import check_token_path, reject_bearer_prefix
from sybline.util.text import trim

TOKEN_VARIABLE: Final = "SYB_TOKEN"  # noqa: S105 - a name, not a secret


def load_secret(path: Path) -> str:
    """Return the password in a file, without white space around it.

    Raises:
        UsageError: the file cannot be read, or is empty.
    """
    return trim(read_secret(path, ""))


def load_token(path: Path | None) -> str:
    """Return the token from `path` if given, otherwise from SYB_TOKEN, or "" if that is not set.

    Raises:
        UsageError: the file cannot be read, or holds more than a token.
    """
    try:
        if path is not None:
            check_token_path(path)
        token = trim(read_secret(path, TOKEN_VARIABLE))
        reject_bearer_prefix(token, path or TOKEN_VARIABLE)
    except ValueError as error:
        raise UsageError(str(error)) from error
    if path is None and os.path.isfile(token):  # noqa: PTH113 - `Path` raises an error for a name as long as a JWT
        raise UsageError(f"{TOKEN_VARIABLE} holds the path of a file: set {variables.TOKEN_FILE_VARIABLE} instead")
    return token


def read_secret(path: Path | None, variable: str) -> str:
    """Return the secret in a file or an environment variable, or an empty string if the variable is not set.

    Raises:
        UsageError: the file is unreadable or empty, or the secret is not UTF-8.
    """
    from sybline.tls.files import TlsFileError, read_file

    try:
        secret = require_utf8(os.environ.get(variable, "")) if path is None else read_file(path).decode()
    except TlsFileError as error:
        raise UsageError(str(error)) from error
    except (UnicodeDecodeError, argparse.ArgumentTypeError) as error:
        raise UsageError(f"{path or variable}: not UTF-8 text") from error
    if path is not None and not trim(secret):
        raise UsageError(f"{path}: the file is empty")
    return secret.removesuffix("\n").removesuffix("\r") if trim(secret) else ""
