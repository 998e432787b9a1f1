"""Reconciles a cluster's certificates by comparing the desired ones with the mounted Secret and with the members.

A pass takes at most one rotation step. It never blocks the cluster's own steps: a failure here becomes a condition, and
the reconcile continues. Progress is derived from the Secrets and the members each time, and stored nowhere else.
"""

import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final

from sybline.client.connections.access import Certificates
from sybline.tls.files import TlsFileError
from sybline_operator import limits
from sybline_operator.cluster.broker_admin import GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.idempotent_apply import (
    apply_if_changed,
    delete_if_owned,
    describe_foreign,
    is_rejection_or_webhook_failure,
    rejection_condition,
)
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.json_object import Json
from sybline_operator.manifests import certificates
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import CertificateStep
from sybline_operator.status import Condition
from sybline_operator.tls.material import CA_KEY, Ca, TlsKeyMaterial, key_material_from_secret_data, read_authorities
from sybline_operator.tls.members import Probe, ssl_context_for_probes
from sybline_operator.tls.replacement import MemberTls, MountedKeyMaterial, RotationPlan, plan_rotation
from sybline_operator.tls.sources import Source, SourceKeyMaterial, SourceUnusable, create_or_update

CONDITION: Final = "TLSReady"
_SOURCE_FIELDS: Final = {"Secret": "spec.tls.secretName: ", "CertManager": "spec.tls.issuerRef: "}  # by mode


@dataclass(frozen=True, slots=True)
class Report:
    """The result of one certificate reconcile."""

    fact: Condition
    status: Json | None  # None if TLS is disabled.
    secrets: Mapping[str, str] = field(default_factory=dict)
    serials: Mapping[str, str] = field(default_factory=dict)  # by member
    is_quiet: bool = True  # the next pass may wait until something changes

    def add_to(self, status: Json, facts: list[Condition]) -> None:
        """Add the result to a status."""
        facts.append(self.fact)
        status["tls"] = self.status
        status["secrets"] = {**status["secrets"], **self.secrets}
        for row in status["members"]:
            row["certificateSerial"] = self.serials.get(row["name"], "")


class CertificateReconciler:
    """One reconcile of a cluster's certificates.

    Call `prepare` before the first request to a member, and `finish` after the members were observed.
    """

    def __init__(
        self,
        api: KubernetesApi,
        wanted: Wanted,
        recorder: EventRecorder,
        *,
        now: datetime,
        before: Json,
        may_write: bool,
    ) -> None:
        """`before` is the cluster's `status.tls` from the previous reconcile."""
        self._api = api
        self._wanted = wanted
        self._recorder = recorder
        self._now = now
        self._before = before
        self._may_write = may_write
        self._found: Json | None = None  # the Secret that pods mount, as it was read
        self._composed: MountedKeyMaterial | None = None
        self._given: SourceKeyMaterial | Condition = _failure(Refusal.CERTIFICATE_MISSING, "not checked yet")

    def prepare(self) -> None:
        """Read the TLS material that pods mount, and the desired material from the certificate source."""
        if not self._wanted.spec.tls.enabled:
            return
        names = self._wanted.names
        self._found = self._api.get("v1", "Secret", names.namespace, names.tls_secret)
        if self._found is not None and not belongs_to_cluster(self._found, names):
            self._given = _failure(Refusal.FOREIGN_OBJECT, describe_foreign("Secret", names.tls_secret, names))
            return
        self._composed = _read_mounted_material(self._found)
        applied = self._composed.material if self._composed is not None else None
        source = Source(self._api, self._wanted, self._recorder, now=self._now)
        field = _SOURCE_FIELDS.get(self._wanted.spec.tls.mode, "")
        try:
            self._delete_certificate()
            self._given = source.material(applied, may_write=self._may_write)
        except SourceUnusable as error:
            self._given = _failure(error.reason, f"{field}{error}")
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND and not is_rejection_or_webhook_failure(error):
                raise
            self._given = replace(_rejection(error), message=f"{field}{error}")

    def new_admin(self, targets: Sequence[str], credentials: Credentials) -> GrpcAdmin | None:
        """Return an admin client that uses the current TLS material.

        Return None if TLS is enabled but there is no material yet, because credentials must not be sent in plaintext.
        """
        if not self._wanted.spec.tls.enabled:
            return GrpcAdmin(targets, credentials)
        if self._composed is None:
            return None
        material = self._composed.material
        # Every member's certificate has this name. Addresses of pods are not in it.
        host = self._wanted.names.client_host
        tls = Certificates(material.bundle, material.certificate, material.key, server_name=host)
        return GrpcAdmin(targets, credentials, tls)

    def finish(self, seen: ObservedCluster) -> Report:
        """Probe the members' certificates, take the next rotation step, and return the TLS status."""
        if not self._wanted.spec.tls.enabled:
            return Report(Condition(CONDITION, False, "Disabled", "connections are in plain text"), None)
        found = self._probe_members(seen)
        members = {name: _with_pod_state(tls, name, seen) for name, tls in found.items()}
        replacement, trouble = self._advance_rotation(members)
        is_quiet = replacement is None or replacement.is_done or _waits_only_for_unreachable_nodes(replacement, seen)
        return self._build_report(replacement, members, trouble, is_quiet=is_quiet)

    # --- members ---
    def _probe_members(self, seen: ObservedCluster) -> dict[str, MemberTls]:
        """Return what each member serves and trusts, including pods that may become members.

        Members outside of the StatefulSet are left out, because the user who runs them provides their certificates.
        """
        if self._composed is None:
            return {}
        names = [pod.name for pod in seen.retained_pods if pod.node]
        names += [member.name for member in seen.stateful_set_members]
        running = {pod.name: pod.ip for pod in seen.pods if pod.running}
        addresses = {name: running.get(name, "") for name in names}
        applied = self._composed.material
        given = self._given.material if isinstance(self._given, SourceKeyMaterial) else applied
        try:
            context = ssl_context_for_probes(cas_for_probing(given, applied), applied)
        except ssl.SSLError as error:
            return {name: MemberTls(trouble=f"cannot be asked: {error}") for name in addresses}
        return Probe(context, self._wanted.names.client_host).probe_all(addresses)

    # --- the replacement ---
    def _advance_rotation(self, members: Mapping[str, MemberTls]) -> tuple[RotationPlan | None, ApiError | None]:
        """Plan and execute the next rotation step. Return the plan and the step's error."""
        if not (isinstance(self._given, SourceKeyMaterial) and self._may_write):
            return None, None
        source = self._given.material
        if self._composed is None:  # the Secret was lost: members may still serve certificates of published CAs
            source = source.with_trusted_cas(source.authorities | self._read_published_cas())
        plan = plan_rotation(
            source, self._composed, members, now_s=self._now.timestamp(), clients_follow_s=limits.TLS_CLIENTS_FOLLOW_S
        )
        try:
            if plan.act is not None and plan.composed is not None:
                self._write_tls_secret(plan.act, plan.composed, plan.behind)
            elif self._composed is not None:
                self._publish_client_cas(self._composed)
                self._normalise_stored_pem(self._composed)
                self._adopt_orphaned_secrets()
        except ApiError as error:
            # The Secret changed since it was read. The next pass decides again.
            return plan, None if error.status == HTTPStatus.CONFLICT else error
        return plan, None

    def _write_tls_secret(
        self, act: CertificateStep, composed: MountedKeyMaterial, left_out: Mapping[str, str]
    ) -> None:
        """Update the clients' CA ConfigMap, then the members' TLS Secret.

        In this order, clients can trust a new CA before members serve a certificate issued by it.

        Raises:
            ApiError: the API server rejects the request, or the Secret changed since it was read.
        """
        self._publish_client_cas(composed)
        since = datetime.fromtimestamp(composed.trusted_since_s, UTC)
        body = certificates.tls_secret(
            self._wanted, composed.material.to_data(), trusted_since=since.isoformat(timespec="seconds")
        )
        reach_crash_point(f"before-{act}")
        create_or_update(self._api, body, self._found)
        reach_crash_point(f"after-{act}")
        self._composed = composed
        self._recorder.record_step(act, _describe_rotation_step(act, composed, left_out))

    def _read_published_cas(self) -> frozenset[Ca]:
        names = self._wanted.names
        found = self._api.get("v1", "ConfigMap", names.namespace, names.client_ca_config_map)
        if found is None or not belongs_to_cluster(found, names):
            return frozenset()
        try:
            return read_authorities(found.get("data", {}).get(CA_KEY, "").encode())
        except TlsFileError:
            return frozenset()

    def _publish_client_cas(self, composed: MountedKeyMaterial) -> None:
        apply_if_changed(self._api, self._wanted.names, certificates.client_ca(self._wanted, composed.material.bundle))

    def _normalise_stored_pem(self, composed: MountedKeyMaterial) -> None:
        """Rewrite the Secret if its PEM is not normalised. Older operators copied a user's Secret verbatim."""
        stored = self._found["data"] if self._found is not None else {}
        data = composed.material.to_data()
        if any(stored.get(key) != value for key, value in data.items()):
            self._write_tls_secret(CertificateStep.REPLACE, composed, {})

    def _adopt_orphaned_secrets(self) -> None:
        """Add this SyblineCluster as the owner of TLS Secrets left by a deleted cluster of the same name.

        Kubernetes then garbage-collects the Secrets when this SyblineCluster is deleted.
        """
        names = self._wanted.names
        if self._found is None or self._found["metadata"].get("ownerReferences"):
            return
        about = {"ownerReferences": [self._wanted.owner.reference()]}
        # An earlier resource leaves both Secrets. The issued one may belong to cert-manager.
        issued = [names.issued_secret] if self._wanted.spec.tls.mode == "SelfSigned" else []
        for name in (*issued, names.tls_secret):
            self._api.patch("v1", "Secret", names.namespace, name, {"metadata": about})

    def _delete_certificate(self) -> None:
        """Delete our Certificate for cert-manager when the spec names another source."""
        names = self._wanted.names
        if self._wanted.spec.tls.mode != "CertManager" and self._may_write:
            delete_if_owned(
                self._api,
                self._wanted,
                certificates.CERTIFICATE_API,
                certificates.CERTIFICATE_KIND,
                names.certificate,
            )

    # --- reporting ---
    def _build_report(
        self, plan: RotationPlan | None, members: Mapping[str, MemberTls], trouble: ApiError | None, *, is_quiet: bool
    ) -> Report:
        names = self._wanted.names
        status: Json = {
            "mode": self._wanted.spec.tls.mode,
            "phase": self._phase(plan, trouble),
            "rotateCA": self._before.get("rotateCA", ""),
        }
        if isinstance(self._given, SourceKeyMaterial) and plan is not None and plan.is_done:
            status["rotateCA"] = self._given.request
        material = self._composed.material if self._composed is not None else None
        anchors = material.anchors if material is not None else ()
        status |= {
            "serial": material.leaf.serial if material is not None else None,
            "notAfter": material.leaf.not_after if material is not None else None,
            "caNotAfter": max((ca.mark.not_after for ca in anchors), default=None),
        }
        shown = {name: sorted(mark.serial for mark in seen.shown) for name, seen in members.items()}
        return Report(
            fact=self._build_condition(plan, trouble),
            status=status,
            secrets={"tls": names.tls_secret, "clientCAConfigMap": names.client_ca_config_map},
            serials={name: ", ".join(serials) for name, serials in shown.items()},
            is_quiet=is_quiet,
        )

    def _phase(self, plan: RotationPlan | None, trouble: ApiError | None) -> str:
        if trouble:
            return f"Retrying: {trouble}"
        if plan is None:
            return "Waiting for a certificate" if self._composed is None else "Serving"
        return f"Waiting {plan.waiting}" if plan.waiting else (plan.act or "Serving")

    def _build_condition(self, plan: RotationPlan | None, trouble: ApiError | None) -> Condition:
        if trouble:
            return _rejection(trouble)
        if isinstance(self._given, Condition):
            return self._given
        if self._composed is None:
            text = "no certificate has been issued yet"
            return Condition(CONDITION, False, Refusal.CERTIFICATE_MISSING, text)
        leaf = self._composed.material.leaf
        if self._now.timestamp() >= leaf.not_after_s:
            text = f"the current certificate expired at {leaf.not_after}"
            return Condition(CONDITION, False, Refusal.CERTIFICATE_EXPIRED, text)
        if self._given.kept:
            return Condition(CONDITION, False, Refusal.CERTIFICATE_REFUSED, self._given.kept, needs_user=True)
        if self._is_renewal_overdue(given := self._given.material):
            text = f"the certificate expires at {given.leaf.not_after}, and has not been renewed"
            return Condition(CONDITION, True, Refusal.CERTIFICATE_EXPIRING, text)
        if plan is None or plan.is_done or self._composed.material.is_same(self._given.material):
            return Condition(CONDITION, True, "Serving", plan.waiting if plan is not None else "")
        return Condition(CONDITION, True, "Replacing", plan.waiting)

    def _is_renewal_overdue(self, given: TlsKeyMaterial) -> bool:
        """Return whether the source's certificate is closer to its expiry than any automatic renewal lets it come."""
        renew_before_s = self._wanted.spec.tls.renew_before.total_seconds()
        margin_s = min(limits.TLS_EXPIRING_S, renew_before_s / 2, given.lifetime_s / 10)
        return given.leaf.not_after_s - self._now.timestamp() < margin_s


def _failure(reason: Refusal, text: str) -> Condition:
    return Condition(CONDITION, False, reason, text)


def _rejection(error: ApiError) -> Condition:
    return rejection_condition(CONDITION, Refusal.CERTIFICATE_REFUSED, error)


def cas_for_probing(given: TlsKeyMaterial, applied: TlsKeyMaterial) -> frozenset[Ca]:
    """Return the CAs with which to verify members' certificates when probing.

    `given` is the desired TLS material, and `applied` is what the pods mount. The mounted CAs are used until the
    desired certificate is mounted. From then on only the desired CAs are used, because the old CAs are about to be
    removed. The comparison includes intermediates, which may change under a new root while the leaf stays the same.
    """
    is_given = given.certificate == applied.certificate
    return given.authorities if is_given else applied.authorities


def _waits_only_for_unreachable_nodes(plan: RotationPlan, seen: ObservedCluster) -> bool:
    """Return whether the rotation waits only for pods on unreachable nodes.

    Frequent polling is then needless, because the watch triggers a reconcile when such a pod changes.
    """
    lost = {pod.name for pod in seen.pods if pod.is_lost}
    return plan.act is None and bool(plan.behind) and plan.behind.keys() <= lost


def _with_pod_state(found: MemberTls, name: str, seen: ObservedCluster) -> MemberTls:
    """Return `found` with `votes` (the member is a voter) and `is_gone` (its pod is down) filled in."""
    membership = seen.membership
    votes = membership is None or any(each.voter for each in membership.members_named(name))
    return replace(found, votes=votes, is_gone=bool(found.trouble) and _is_member_down(name, seen))


def _is_member_down(name: str, seen: ObservedCluster) -> bool:
    """Return whether the member is disconnected and its pod is missing, not running or terminating.

    A pod on an unreachable node does not count unless it is terminating: it may still be running, and come back with
    its old certificate.
    """
    pod, membership = seen.pod_named(name), seen.membership
    if membership is not None and any(each.connected for each in membership.members_named(name)):
        return False  # The connection outranks a stale pod status.
    return pod is None or not pod.running or (pod.terminating and membership is not None)


def _read_mounted_material(found: Json | None) -> MountedKeyMaterial | None:
    """Return the TLS material that pods mount, or None if it is missing or invalid and must be rebuilt."""
    if found is None:
        return None
    since = found["metadata"].get("annotations", {}).get(certificates.SINCE_ANNOTATION, "")
    try:
        trusted_since_s = datetime.fromisoformat(since).timestamp()
    except ValueError:
        trusted_since_s = 0.0  # the annotation was removed; "now" at each pass would never become old
    try:
        return MountedKeyMaterial(key_material_from_secret_data(found.get("data", {})), trusted_since_s)
    except TlsFileError:
        return None


def _describe_rotation_step(act: CertificateStep, composed: MountedKeyMaterial, left_out: Mapping[str, str]) -> str:
    material = composed.material
    certificate = f"the certificate {material.leaf.serial}, valid until {material.leaf.not_after}"
    trusted = ", ".join(sorted(ca.mark.serial for ca in material.authorities))
    named = ", ".join(f"{name} ({why})" for name, why in left_out.items())
    without = f"; not waited for: {named}" if named else ""
    match act:
        case CertificateStep.EXTEND:
            return f"Members and clients begin to trust the CAs {trusted}"
        case CertificateStep.REDUCE:
            return f"Members serve {certificate}; from now on only the CAs {trusted} are trusted{without}"
        case _:
            return f"Members get {certificate}{without}"
