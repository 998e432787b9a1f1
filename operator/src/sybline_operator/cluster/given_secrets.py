"""Validates the Secrets that the spec refers to, so that no member restarts with values that it would reject."""

import base64
import ssl
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from sybline.config import read_secret_text
from sybline.tls.certificates import parse_certificates
from sybline.tls.files import TlsFileError
from sybline.tls.material import load_key_pair
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted
from sybline_operator.resource.sessions import SecretValue
from sybline_operator.resource.spec import required_secret_values


class _JsonWebKeySet(msgspec.Struct):
    keys: list[object]


def find_secret_problems(api: KubernetesApi, wanted: Wanted) -> Iterator[tuple[SecretValue, str]]:
    """Yield each value that would keep members from starting, and why: it is missing, or cannot be used.

    Raises:
        ApiError: the API server does not respond.
    """
    needed = list(required_secret_values(wanted.spec))
    names = dict.fromkeys(value.secret for value in needed)
    secrets = {name: api.get("v1", "Secret", wanted.names.namespace, name) for name in names}
    found: dict[str, bytes] = {}  # by setting
    for value in needed:
        try:
            found[value.setting] = _read_secret_value(value, secrets[value.secret])
            if reason := _why_unusable(value.setting, found):
                raise ValueError(f"has no usable {value.key}: {reason}")
        except ValueError as error:
            yield value, f"{value.field}: the Secret {value.secret} {error}"


def _read_secret_value(value: SecretValue, secret: Json | None) -> bytes:
    """Return the decoded value from a Secret.

    Raises:
        ValueError: it is missing.
    """
    if secret is None:
        raise ValueError("does not exist: create it, or name another one")
    data = secret.get("data") or {}
    if value.key not in data:
        raise ValueError(f"has no key {value.key}, only {', '.join(sorted(data)) or 'none at all'}")
    return base64.b64decode(data[value.key])


def _why_unusable(setting: str, found: Mapping[str, bytes]) -> str:
    """Return why members would reject the file content `found[setting]` at startup, or "" if it is valid.

    `cert_file` is validated together with `key_file`, so add it to `found` before checking `key_file`.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if setting in ("password_file", "sentinel_password_file"):
            read_secret_text(found[setting])
        elif setting == "jwks_file":
            msgspec.json.decode(found[setting], type=_JsonWebKeySet)
        elif setting in ("ca_file", "login_ca_file"):
            parse_certificates(found[setting], Path(setting))
        elif setting == "key_file" and "cert_file" in found:
            load_key_pair(context, found["cert_file"], found["key_file"] + b"\n")
    except TlsFileError as error:
        return str(error).removeprefix(f"{setting}: ")
    except ssl.SSLError as error:
        return error.reason.lower().replace("_", " ") if error.reason else "it is not PEM"
    except (ValueError, msgspec.DecodeError) as error:
        return str(error)
    return ""
