"""Finds other owners' objects under the names that a cluster needs, before the operator creates the first one."""

from collections.abc import Iterator
from functools import cache
from typing import Final

from sybline_operator.cluster.claims import read_claims
from sybline_operator.cluster.idempotent_apply import describe_foreign, is_rejection
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests import backup, certificates, console, disruption, monitoring, network
from sybline_operator.manifests.common import Wanted, belongs_to_cluster, is_secret_for_cluster
from sybline_operator.names import KIND

_STATEFUL_SET: Final = ("apps/v1", "StatefulSet")
_SECRET: Final = ("v1", "Secret")
_SERVICE: Final = ("v1", "Service")
_CONFIG_MAP: Final = ("v1", "ConfigMap")


def list_derived_names(wanted: Wanted) -> Iterator[tuple[str, str, str]]:
    """Yield the API version, kind and name of each object that this spec needs. A test compares it with the manifests.

    The members' claims are left out, because a restored one has no labels: the bootstrap inspects their contents.
    """
    spec, names, tls, backups = wanted.spec, wanted.names, wanted.spec.tls, wanted.spec.backup
    rows: list[tuple[tuple[str, str], str, object]] = [
        (_STATEFUL_SET, names.stateful_set, True),
        *((("v1", "Pod"), names.pod(ordinal), True) for ordinal in range(spec.replicas)),
        (("v1", "ServiceAccount"), names.service_account, True),
        (_SERVICE, names.client_service, True),
        (_SERVICE, names.peer_service, True),
        (_SERVICE, names.http_service, spec.service.needs_http_service),
        (_SERVICE, names.external_service, spec.external_service),
        (_CONFIG_MAP, names.config_map, True),
        (_CONFIG_MAP, names.seed_config_map, True),
        (_CONFIG_MAP, names.recovery_config_map, True),
        (_CONFIG_MAP, names.client_ca_config_map, tls.enabled),
        (_SECRET, names.admin_secret, not names.given_admin_secret),
        (_SECRET, names.peer_secret, True),
        (_SECRET, names.tls_secret, tls.enabled),
        (_SECRET, names.issued_secret, tls.mode in ("SelfSigned", "CertManager")),
        (_SECRET, names.ca_secret, tls.mode == "SelfSigned"),
        ((certificates.CERTIFICATE_API, certificates.CERTIFICATE_KIND), names.certificate, tls.mode == "CertManager"),
        (disruption.BUDGET, names.disruption_budget, spec.replicas > 1),
        (network.POLICY, names.network_policy, spec.network_policy.enabled),
        ((monitoring.API_VERSION, monitoring.KIND), names.pod_monitor, spec.monitoring.pod_monitor),
        (console.DEPLOYMENT, names.console, spec.console.enabled),
        (console.SERVICE, names.console, spec.console.enabled),
        (console.INGRESS, names.console, spec.console.enabled and spec.console.ingress.host),
        (backup.CRON_JOB, names.backup_cron_job, backups and backups.schedule),
        (backup.CRON_JOB, names.cron_job(backup.VERIFY), backups and backups.verify_schedule),
        (backup.JOB, names.restore_job, spec.bootstrap.source),
        (backup.JOB, names.trial, spec.storage.class_name),
        (("v1", "PersistentVolumeClaim"), names.trial, spec.storage.class_name),
    ]
    return ((*kind, name) for kind, name, is_needed in rows if is_needed)


def find_foreign_objects(api: KubernetesApi, wanted: Wanted, *, is_bootstrap: bool = False) -> Iterator[str]:
    """Yield a message for each object that has one of the derived names and another owner.

    With `is_bootstrap`, the disks have turned out to be empty, so their claims vouch for no Secret.

    Raises:
        ApiError: the API server does not respond.
    """
    names = wanted.names
    has_workload = api.get(*_STATEFUL_SET, names.namespace, names.stateful_set) is not None
    is_continued = cache(lambda: not is_bootstrap and _continues_a_cluster(api, wanted))
    for api_version, kind, name in list_derived_names(wanted):
        if kind == "Pod" and has_workload:
            continue  # It is that StatefulSet's, whoever owns that.
        try:
            found = _read(api, api_version, kind, names.namespace, name)
        except ApiError as error:
            if not is_rejection(error):
                raise
            continue  # Each write reads the object first, and reports this.
        if found is None or belongs_to_cluster(found, names) or certificates.is_issued_secret(found, names):
            continue
        outlives_cluster = kind == "Secret" and name in (*names.retained_secrets, names.issued_secret)
        if not outlives_cluster or not (is_secret_for_cluster(found, names) or is_continued()):
            yield describe_foreign(kind, name, names)


def _read(api: KubernetesApi, api_version: str, kind: str, namespace: str, name: str) -> Json | None:
    if kind not in ("Pod", "PersistentVolumeClaim"):  # The operator may only list these.
        return api.get(api_version, kind, namespace, name)
    found = api.list(api_version, kind, namespace, {}, fields={"metadata.name": name})
    return next((each for each in found if each["metadata"]["name"] == name), None)


def _continues_a_cluster(api: KubernetesApi, wanted: Wanted) -> bool:
    """Return whether the claims of a bootstrapped cluster exist. It keeps its Secrets, also those restored by hand."""
    names = wanted.names
    if api.get(*_CONFIG_MAP, names.namespace, names.seed_config_map) is not None:
        return False
    claims = read_claims(api, names, "0", {KIND: wanted.owner.uid})
    return any((claim.is_labelled or claim.served_as) and not claim.deleting for claim in claims.values())
