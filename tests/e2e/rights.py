"""Compares the operator's rights with its requests in the API server's audit log.

A right that a whole run never used is not needed. A forbidden request shows a missing right. To apply an object that
does not exist yet needs the right to create it, although the log calls it a patch.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from tests.e2e.audit import FORBIDDEN, Request
from tests.e2e.kube import Json, run

CREATED: Final = 201
TOO_MUCH: Final = "granted and never used"


@dataclass(frozen=True, order=True, slots=True)
class Right:
    """One verb on one kind of object."""

    group: str
    resource: str  # "pods", or "syblineclusters/status"
    verb: str

    def __str__(self) -> str:
        return f"{self.verb} {self.resource}{'.' if self.group else ''}{self.group}"


def problems(namespace: str, name: str, requests: Iterable[Request]) -> list[str]:
    """Return what is wrong with the rights of a service account; nothing: it has exactly the rights that it needs.

    Call it before the account's namespaces are deleted, because then more requests are forbidden there.
    """
    return judge(granted(namespace, name), requests)


def judge(rights: Iterable[Right], requests: Iterable[Request]) -> list[str]:
    """Return the rights that no request used, and those that were missing.

    A request that was forbidden although the right is granted does not count. An admission plugin may refuse it, or an
    upgrade may have taken the right from a pod that is about to end.
    """
    rights = set(rights)
    used: set[Right] = set()
    forbidden: set[Right] = set()
    for request in requests:
        if request.resource:  # otherwise it read a page that every account may read
            (forbidden if request.status == FORBIDDEN else used).update(_rights(request))
    if not used:
        return ["the log has no request of the account"]
    return [
        *(f"{TOO_MUCH}: {right}" for right in sorted(rights - used)),
        *(f"forbidden: {right}" for right in sorted(forbidden - rights)),
    ]


def _rights(request: Request) -> Iterator[Right]:
    resource = request.resource
    if request.subresource:
        resource = f"{resource}/{request.subresource}"
    yield Right(request.group, resource, request.verb)
    if request.verb == "patch" and request.status == CREATED:
        yield Right(request.group, resource, "create")


def granted(namespace: str, name: str) -> set[Right]:
    """Return the permissions that roles grant to a service account, in any namespace."""
    bindings = _items("rolebindings") + _items("clusterrolebindings")
    rights: set[Right] = set()
    for binding in bindings:
        if any(_is_subject(subject, namespace, name) for subject in binding.get("subjects") or ()):
            rights.update(_of_role(binding))
    return rights


def _is_subject(subject: Json, namespace: str, name: str) -> bool:
    return subject["kind"] == "ServiceAccount" and subject["name"] == name and subject.get("namespace") == namespace


def _of_role(binding: Json) -> Iterator[Right]:
    reference = binding["roleRef"]
    scope = ["-n", binding["metadata"]["namespace"]] if reference["kind"] == "Role" else []
    role = json.loads(run(["kubectl", *scope, "get", reference["kind"], reference["name"], "-o", "json"]))
    for rule in role["rules"]:
        for group in rule["apiGroups"]:
            for resource in rule["resources"]:
                for verb in rule["verbs"]:
                    yield Right(group, resource, verb)


def _items(kind: str) -> list[Json]:
    found: Json = json.loads(run(["kubectl", "get", kind, "--all-namespaces", "-o", "json"]))
    return list(found["items"])
