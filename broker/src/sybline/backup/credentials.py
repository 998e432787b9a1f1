"""Cleans up whitespace and quotes in AWS environment variables and config files, and redacts secrets from errors."""

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Iterable, Iterator, MutableMapping
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from sybline.backup.encryption import decode_text
from sybline.backup.store import BackupError
from sybline.util.text import trim

_PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
_SECRETS: Final = (
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_SECURITY_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
)
_FILES: Final = {"AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials", "AWS_CONFIG_FILE": "~/.aws/config"}
_QUOTED: Final = re.compile(r"""(["'])(.*)\1""", re.DOTALL)
# One word or a quoted text as the value, and perhaps a comment after it. The SDK would keep quotes and comment.
_SETTING: Final = re.compile(r"""(?m)^([ \t]*\w+[ \t]*=[ \t]*)(?:(["'])([^"'\n]*)\2|(\S+))(?:[ \t]+[#;].*|[ \t]*)$""")
_SECRET_CHARACTERS_MIN: Final = 4  # Hiding a shorter one would garble the text.


def normalize_aws_variables(environment: MutableMapping[str, str]) -> None:
    """Remove white space and quotes around the values of the SDK's variables, and remove empty variables.

    `echo` leaves a newline in a Secret, and `docker --env-file` and `kubectl --from-env-file` keep quotes.

    Raises:
        BackupError: a credential cannot be sent. The SDK's own error would quote it.
    """
    for name in [name for name in environment if _is_aws_or_proxy_variable(name)]:
        value = trim(environment.pop(name))
        if quoted := _QUOTED.fullmatch(value):
            value = trim(quoted[2])
        if name in _SECRETS:
            check_credential(name, value)
        if value:
            environment[name] = value
    if "AWS_REGION" in environment:  # Every other SDK reads this name, and EKS sets it.
        environment.setdefault("AWS_DEFAULT_REGION", environment["AWS_REGION"])


def _is_aws_or_proxy_variable(name: str) -> bool:
    return name.startswith("AWS_") or name.upper() in _PROXIES


def check_credential(name: str, value: str) -> None:
    """Raise BackupError unless a credential is one line of printable text."""
    if not value.isprintable() or not (value.isascii() or "SECRET" in name.upper()):
        raise BackupError(f"{name} contains a line break, or another character that is invalid in a credential")


@contextlib.contextmanager
def normalized_aws_files() -> Iterator[dict[str, str]]:
    """Yield a map from environment variable to a normalized temporary copy of each AWS file that needs one."""
    with contextlib.ExitStack() as stack:
        copies = {}
        for variable, default in _FILES.items():
            # If the file is unreadable or there is no place for a copy, the SDK reads or reports the file itself.
            with contextlib.suppress(OSError, RuntimeError):
                raw = Path(os.environ.get(variable, default)).expanduser().read_bytes()
                if (cleaned := _normalize_aws_config(raw)) != raw.strip():
                    copy = stack.enter_context(tempfile.NamedTemporaryFile())
                    copy.write(cleaned)
                    copy.flush()
                    copies[variable] = copy.name
        yield copies


def _normalize_aws_config(raw: bytes) -> bytes:
    try:
        text = decode_text(raw)
    except UnicodeDecodeError:  # a code page of Windows
        text = raw.decode("latin-1")
    lines = [line for line in text.replace("\xa0", " ").splitlines() if not line.lstrip().startswith(("#", ";"))]
    # The locale may not allow the letters of a comment.
    return _SETTING.sub(_strip_comment_and_quotes, "\n".join(lines)).encode()


def _strip_comment_and_quotes(found: re.Match[str]) -> str:
    """Strip a setting's comment and quotes. A `credential_process` path stays quoted, or the SDK would split it."""
    is_program = "credential_process" in found[1].lower() and found[3] and shutil.which(found[3])
    return found.expand(r"\1\2\3\2" if is_program else r"\1\3\4")


def redact_secrets(text: str, more: Iterable[str | None] = ()) -> str:
    """Redact the environment's credentials, passwords in URLs, and the strings in `more` from a text."""
    secrets = [*more, *(os.environ.get(name) for name in _SECRETS)]
    for name, value in os.environ.items():
        if _is_aws_or_proxy_variable(name) and (found := re.fullmatch(r"(?:\w+://)?[^:]*:(.*)@.*", value)):
            secrets += [found[1], unquote(found[1])]
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        if len(secret) >= _SECRET_CHARACTERS_MIN:
            text = text.replace(secret, "***")
    return text
