"""Reads the file referenced by `spec.definitions`, and validates it before it is rolled out to members."""

import base64
import hashlib
import os.path
from collections.abc import Mapping
from dataclasses import dataclass

from sybline.definitions.file import parse_text
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rules import check_rules
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.names import Names
from sybline_operator.resource.spec import Definitions


@dataclass(frozen=True, slots=True)
class DefinitionsFileCheck:
    """The digest and validation result of the stored definitions file."""

    # The digest excludes password files: members read them only to create a user, and the digest is not secret.
    digest: str = ""  # Empty if there is no file.
    problems: tuple[str, ...] = ()  # Errors that would keep members from starting.


def read_definitions(api: KubernetesApi, names: Names, asked: Definitions | None) -> DefinitionsFileCheck:
    """Return the digest and validation errors of the definitions file that `spec.definitions` refers to.

    Raises:
        ApiError: the API server does not respond.
    """
    if asked is None:
        return DefinitionsFileCheck()
    files: dict[str, bytes] = {}
    for kind, name in (("Secret", asked.secret_name), ("ConfigMap", asked.config_map_name)):
        found = api.get("v1", kind, names.namespace, name) if name else {}
        if found is None:
            problem = f"spec.definitions: the {kind} {name} does not exist: create it, or name another one"
            return DefinitionsFileCheck(problems=(problem,))
        for key, value in (found.get("data") or {}).items():
            files[key] = base64.b64decode(value) if kind == "Secret" else value.encode()
    if asked.key not in files:
        problem = f"spec.definitions: there is no key {asked.key}, only {', '.join(sorted(files)) or 'none at all'}"
        return DefinitionsFileCheck(problems=(problem,))
    return DefinitionsFileCheck(hashlib.sha256(files[asked.key]).hexdigest(), _find_definition_errors(asked.key, files))


def _find_definition_errors(key: str, files: Mapping[str, bytes]) -> tuple[str, ...]:
    """Return the errors with which members would reject the file at startup."""
    where = f"spec.definitions: {key}"

    def read_password(file: str) -> bytes:
        found = files.get(os.path.normpath(file))
        if found is None:
            raise InvalidDefinitions(f"neither the ConfigMap nor the Secret has the key {file}")
        return found

    try:
        check_rules(where, parse_text(where, files[key], read_password))
    except InvalidDefinitions as error:
        return (str(error),)
    return ()
