"""Puts resource definitions into an API server. Those of other projects come from their Go modules, if possible."""

import json
import sys
from pathlib import Path
from typing import Final

from tests.e2e.kube import Failed, run, wait_for

DOWNLOAD_S: Final = 180.0


def define(definition: str, name: str) -> None:
    """Put a resource definition in place and wait until it is served.

    Raises:
        Failed: it is refused, or not served in time.
    """
    run(["kubectl", "apply", "--server-side", "--force-conflicts", "-f", "-"], text=definition)
    # `kubectl wait` fails at once while a new definition has no conditions yet, so it is retried.
    wait = ["kubectl", "wait", "--for=condition=Established", f"crd/{name}", "--timeout=10s"]
    wait_for(f"{name} is established", lambda: bool(run(wait)), deadline_s=60)
    # The first list starts the API server's cache of the kind, and gets the status 429 until that is filled.
    listing = ["kubectl", "get", name, "--all-namespaces", "-o", "json"]
    wait_for(f"{name} can be listed", lambda: bool(run(listing)), deadline_s=60)


def is_defined(name: str) -> bool:
    """Return whether the API server has a resource definition."""
    return bool(run(["kubectl", "get", "crd", name, "--ignore-not-found", "-o", "name"]))


def foreign_definition(module: str, file: str, name: str, kind: str, api_version: str = "v1") -> str:
    """Return the definition `name` from a file of a Go module. Without Go or a network, return one without a schema."""
    try:
        found = json.loads(run(["go", "mod", "download", "-json", module], deadline_s=DOWNLOAD_S))
        return (Path(found["Dir"]) / file).read_text()
    except Failed as error:
        print(f"e2e: the fields of a {kind} are not validated: {error}", file=sys.stderr)
    plural, _, group = name.partition(".")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": api_version, "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    names = {"plural": plural, "singular": kind.lower(), "kind": kind}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return json.dumps({**header, "metadata": {"name": name}, "spec": spec})
