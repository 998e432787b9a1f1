"""Finds out whether the installed CRDs are newer than this operator, which would ignore their fields (ADR-0029)."""

import re
from http import HTTPStatus
from importlib import metadata

import structlog

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.names import GROUP, VERSION

log = structlog.get_logger(__name__)


def are_crds_newer(api: KubernetesApi) -> bool | None:
    """Return whether a CRD is of a later minor release, or None if the API server does not respond."""
    try:
        titles = [str(each.get("title", "")) for each in api.read_schemas(f"{GROUP}/{VERSION}")]
    except ApiError as error:
        log.warning("crd_not_found", reason=str(error))
        # The CRDs may come later, and a cluster that hides its schemas must keep its operator.
        return False if error.status in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN) else None
    own = metadata.version("sybline")
    if newer := [each for each in titles if each.startswith("Sybline") and _read_release(each) > _read_release(own)]:
        log.error("crds_are_newer", crd=newer[0], operator=own, documentation="docs/operations/upgrade.md")
    return bool(newer)


def _read_release(text: str) -> tuple[int, ...]:
    found = re.search(r"([0-9]{1,6})\.([0-9]{1,6})", text)
    return tuple(map(int, found.groups())) if found else ()
