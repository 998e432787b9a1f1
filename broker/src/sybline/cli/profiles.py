"""Profiles: the logins that `sybline login` saves on this machine, so that later commands need no arguments.

Each is a file in the user's configuration directory that only this user can read. It holds a token, never the password.
"""

import argparse
import contextlib
import json
import os
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from sybline.documents.document import DocumentError
from sybline.documents.json_reader import parse_json
from sybline.util.shell import flag_words, format_command
from sybline.util.text import trim

PROFILE_VARIABLE: Final = "SYB_PROFILE"
DEFAULT_PROFILE: Final = "default"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_PATHS: Final = ("ca", "cert", "key")
_FILE_BYTES_MAX: Final = 1 << 20
_NOT_OURS: Final = "not a valid login profile; remove the file and log in again"


class ProfileError(Exception):
    """A saved login cannot be read or written. The text says what to do."""


@dataclass(frozen=True, slots=True)
class Profile:
    """A saved login."""

    name: str
    servers: tuple[str, ...]
    user: str
    token: str = field(repr=False)
    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    vhost: str = ""
    is_by_token: bool = False  # It was opened with a JWT, so it ends when that expires.

    @property
    def command(self) -> str:
        """Return the command that renews this login."""
        return format_command("sybline", "login", *flag_words("--profile", self.name) * (self.name != DEFAULT_PROFILE))


def parse_profile_name(text: str) -> str:
    """Validate a profile name and return it without surrounding white space.

    Raises:
        argparse.ArgumentTypeError: the name is too long, or not safe as a file name.
    """
    name = trim(text)
    if not _NAME.fullmatch(name):
        allowed = "up to 64 letters, digits, '.', '_' and '-'; the first is a letter or a digit"
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")
    return name


def read_profile(name: str, environment: Mapping[str, str]) -> Profile | None:
    """Return a saved login, or None if it does not exist or this process cannot read it.

    Raises:
        ProfileError: the file is malformed.
    """
    directory = _find_directory(environment)
    if directory is None:
        return None
    path = directory / f"{name}.json"
    try:
        with path.open("rb") as file:
            kept = parse_json(file.read(_FILE_BYTES_MAX))
    except OSError:  # in a container, the home directory may be another user's
        return None
    except DocumentError as error:
        raise ProfileError(f"{path}: {_NOT_OURS} ({error})") from error
    match kept:
        case {"servers": [*servers], "user": str(user), "token": str(token)} if servers:
            paths = {key: kept[key] for key in _PATHS if kept.get(key)}
            vhost = kept.get("vhost", "")
            if all(isinstance(each, str) for each in (*servers, *paths.values(), token, vhost)):
                files = {key: Path(each) for key, each in paths.items()}
                is_by_token = kept.get("by_token") is True
                return Profile(name, tuple(servers), user, token, vhost=vhost, is_by_token=is_by_token, **files)
    raise ProfileError(f"{path}: {_NOT_OURS}")


def write_profile(profile: Profile, environment: Mapping[str, str]) -> Path:
    """Save a login atomically, replacing one of the same name, and return its path.

    Raises:
        ProfileError: the file cannot be written.
    """
    directory = _find_directory(environment)
    if directory is None:
        raise ProfileError("there is no home directory to save the login in: set XDG_CONFIG_HOME")
    kept: dict[str, object] = {"servers": profile.servers, "user": profile.user, "token": profile.token}
    if profile.vhost:
        kept["vhost"] = profile.vhost
    if profile.is_by_token:
        kept["by_token"] = True
    paths = {key: str(path) for key in _PATHS if (path := getattr(profile, key)) is not None}
    path = directory / f"{profile.name}.json"
    written = directory / f".{profile.name}.{secrets.token_hex(4)}"
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            descriptor = os.open(written, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "w", encoding="utf-8") as file:
                print(json.dumps({**kept, **paths}, indent=2), file=file)
            written.replace(path)
        finally:
            written.unlink(missing_ok=True)
    except OSError as error:
        raise ProfileError(f"{path}: {error.strerror}") from error
    return path


def remove_profile(name: str, environment: Mapping[str, str]) -> None:
    """Delete a saved login.

    Raises:
        ProfileError: the file cannot be removed.
    """
    directory = _find_directory(environment)
    if directory is not None:
        try:
            (directory / f"{name}.json").unlink(missing_ok=True)
        except OSError as error:
            raise ProfileError(f"{directory / name}.json: {error.strerror}") from error


def list_profiles(environment: Mapping[str, str]) -> list[str]:
    """Return the names of all saved logins."""
    directory, names = _find_directory(environment), []
    if directory is not None:
        with contextlib.suppress(OSError):
            names = sorted(path.stem for path in directory.glob("[!.]*.json"))
    return names


def _find_directory(environment: Mapping[str, str]) -> Path | None:
    """Return the directory of the profiles, or None if the user has no home directory."""
    configured = environment.get("XDG_CONFIG_HOME", "")
    if configured.startswith("/"):  # the XDG specification says to ignore relative paths
        return Path(configured, "sybline", "logins")
    home = environment.get("HOME", "")
    return Path(home, ".config", "sybline", "logins") if home.startswith("/") else None
