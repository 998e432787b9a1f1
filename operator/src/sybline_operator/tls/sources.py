"""The source of a cluster's certificate: the operator's own CA, cert-manager, or a Secret of the user.

A source returns a validated certificate, key and CAs (the "material"), or raises SourceUnusable. The module
`replacement` then plans the rollout to the members.
"""

from dataclasses import dataclass
from datetime import datetime
from functools import partial
from http import HTTPStatus
from typing import Final

from sybline.tls.files import TlsFileError
from sybline.tls.signing import Authority
from sybline_operator.cluster.idempotent_apply import ForeignObjectError, apply_if_changed
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.json_object import Json
from sybline_operator.manifests import certificates
from sybline_operator.manifests.common import Wanted, belongs_to_cluster, is_secret_for_cluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import CertificateStep
from sybline_operator.tls import self_signed
from sybline_operator.tls.checking import check_usable
from sybline_operator.tls.material import TlsKeyMaterial, certificate_id, key_material_from_secret_data
from sybline_operator.tls.self_signed import CertificateParameters, DueRenewals


class SourceUnusable(Exception):
    """The certificate source has no usable TLS material. Members keep their current certificate."""

    def __init__(self, reason: Refusal, text: str) -> None:
        super().__init__(text)
        self.reason = reason


ISSUER_ANNOTATION: Final = "cert-manager.io/issuer-name"  # cert-manager sets it on its Secrets.


@dataclass(frozen=True, slots=True)
class SourceKeyMaterial:
    """The TLS material obtained from a certificate source."""

    material: TlsKeyMaterial
    request: str = ""  # the value of spec.tls.rotateCA that led to this CA
    kept: str = ""  # Why a CA that is due is not rotated, if that is the case.


class Source:
    """Obtains the members' certificate from the operator's CA, cert-manager or a Secret, as `spec.tls.mode` selects."""

    def __init__(self, api: KubernetesApi, wanted: Wanted, recorder: EventRecorder, *, now: datetime) -> None:
        self._api = api
        self._wanted = wanted
        self._recorder = recorder
        self._now = now

    def material(self, applied: TlsKeyMaterial | None, *, may_write: bool) -> SourceKeyMaterial:
        """Return the desired certificate, key and CAs. `applied` holds those that the pods mount now.

        Certificates are issued, or requested from cert-manager, only if `may_write` is set.

        Raises:
            SourceUnusable: the source has no material that members could use.
            ApiError: the API server rejects the request.
        """
        tls = self._wanted.spec.tls
        match tls.mode:
            case "CertManager":
                if may_write:
                    self._check_issued_secret(self._get_secret(self._wanted.names.issued_secret))
                    body = certificates.certificate(self._wanted, self._get_certificate())
                    apply_if_changed(self._api, self._wanted.names, body)
                return SourceKeyMaterial(self._from_cert_manager())
            case "Secret":
                return SourceKeyMaterial(
                    self._read_validated_material(tls.secret_name, "create it, or name another one")
                )
            case _:
                return self._ensure_self_signed_material(applied, may_write=may_write)

    # --- Secrets that cert-manager or the user fills ---
    def _from_cert_manager(self) -> TlsKeyMaterial:
        """Return the certificate, key and CAs issued by cert-manager.

        Raises SourceUnusable if the certificate is not from the configured issuer, because it would not be renewed.
        """
        name, issuer = self._wanted.names.issued_secret, self._wanted.spec.tls.issuer_ref
        assert issuer is not None
        state, found = self._certificate_status(), self._get_secret(name)
        if found is not None and _annotations(found).get(ISSUER_ANNOTATION) != issuer.name:
            text = (
                f"the issuer {issuer.name} has issued no certificate yet, so the current certificate is not renewed: "
                f"{state}"
            )
            raise SourceUnusable(Refusal.CERTIFICATE_MISSING, text)
        return self._read_validated_material(name, state)

    def _read_validated_material(self, name: str, if_missing: str) -> TlsKeyMaterial:
        found = self._get_secret(name)
        if found is None:
            text = f"the Secret {name} does not exist: {if_missing}"
            raise SourceUnusable(Refusal.CERTIFICATE_MISSING, text)
        try:
            material = key_material_from_secret_data(found.get("data", {}))
            check_usable(
                material,
                identity=self._wanted.names.peer_identity,
                hosts=certificates.required_host_names(self._wanted),
                now_s=self._now.timestamp(),
            )
        except TlsFileError as error:
            text = f"the Secret {name} cannot be used: {error}"
            raise SourceUnusable(Refusal.CERTIFICATE_UNUSABLE, text) from error
        return material

    def _get_certificate(self) -> Json | None:
        names = self._wanted.names
        return self._api.get(
            certificates.CERTIFICATE_API, certificates.CERTIFICATE_KIND, names.namespace, names.certificate
        )

    def _certificate_status(self) -> str:
        """Return cert-manager's message about our Certificate."""
        if (found := self._get_certificate()) is None:
            return "its Certificate does not exist"
        conditions = found.get("status", {}).get("conditions", [])
        said = [c.get("message", "") for c in conditions if c.get("status") == "False"]
        return "; ".join(filter(None, said)) or "its issuer has not responded yet"

    def _get_secret(self, name: str) -> Json | None:
        return self._api.get("v1", "Secret", self._wanted.names.namespace, name)

    # --- our own CA ---
    def _ensure_self_signed_material(self, applied: TlsKeyMaterial | None, *, may_write: bool) -> SourceKeyMaterial:
        names, terms, now = self._wanted.names, self._parameters(), self._now
        ca_found, issued_found = self._get_secret(names.ca_secret), self._get_secret(names.issued_secret)
        authority, request = self._read_ca(ca_found)
        self._check_ca_secret(ca_found, authority, applied)
        issued, kept = _read_issued_material(issued_found), ""
        if may_write:
            asked = self._wanted.spec.tls.rotate_ca
            due = DueRenewals(authority=True, leaf=True)
            if authority is not None:
                find_due_renewals = partial(
                    self_signed.find_due_renewals,
                    authority,
                    issued,
                    terms,
                    now,
                    is_asked=bool(asked) and asked != request,
                )
                due = find_due_renewals(may_rotate=issued is not None and issued.is_same(applied))
                if due.authority and ca_found is not None and not belongs_to_cluster(ca_found, names):
                    due, kept = find_due_renewals(may_rotate=False), _describe_foreign_secret(names.ca_secret)
            if authority is None or due.authority:
                authority, request = self._create_ca(terms, ca_found, asked), asked
            if due.leaf:
                issued = self._issue_member_certificate(authority, terms, issued_found)
        if issued is None:
            raise SourceUnusable(Refusal.CERTIFICATE_MISSING, "no certificate has been created yet")
        return SourceKeyMaterial(issued, request, kept)

    def _check_ca_secret(self, found: Json | None, authority: Authority | None, applied: TlsKeyMaterial | None) -> None:
        """Fail instead of introducing a CA to running members only because of its Secret's name."""
        names = self._wanted.names
        if found is None or authority is None or applied is None or is_secret_for_cluster(found, names):
            return
        if certificate_id(authority.certificate) not in {ca.mark for ca in applied.authorities}:
            raise ForeignObjectError("Secret", names.ca_secret, names)

    def _read_ca(self, found: Json | None) -> tuple[Authority | None, str]:
        if found is None:
            return None, ""
        annotations = found["metadata"].get("annotations", {})
        try:
            authority = self_signed.ca_from_secret_data(found.get("data", {}))
        except TlsFileError as error:
            name = self._wanted.names.ca_secret
            text = f"the Secret {name} cannot be used: {error}; if you delete it, the operator creates a new CA"
            raise SourceUnusable(Refusal.CERTIFICATE_UNUSABLE, text) from error
        return authority, annotations.get(certificates.REQUEST_ANNOTATION, "")

    def _create_ca(self, terms: CertificateParameters, found: Json | None, request: str) -> Authority:
        """Generate a CA and store it in the CA Secret. `found` is the existing Secret, if any.

        The members' CA rotation starts later, when the new CA has issued a member certificate.
        """
        if found is not None:
            self._check_operator_owns(found, self._wanted.names.ca_secret)
        made = self_signed.generate_ca(terms, self._now)
        data = self_signed.ca_to_secret_data(made)
        reach_crash_point(f"before-{CertificateStep.MAKE_CA}")
        create_or_update(self._api, certificates.ca_secret(self._wanted, data, request=request), found)
        reach_crash_point(f"after-{CertificateStep.MAKE_CA}")
        mark = certificate_id(made.certificate)
        self._recorder.record_step(
            CertificateStep.MAKE_CA, f"Created the CA {mark.serial}, valid until {mark.not_after}"
        )
        return made

    def _issue_member_certificate(
        self, authority: Authority, terms: CertificateParameters, found: Json | None
    ) -> TlsKeyMaterial:
        """Issue a member certificate from `authority`, and store it in a Secret. `found` is the existing one."""
        self._check_issued_secret(found)
        made = self_signed.issue_member_certificate(authority, terms, self._now)
        create_or_update(self._api, certificates.issued_secret(self._wanted, made.to_data()), found)
        return made

    def _check_issued_secret(self, found: Json | None) -> None:
        """Fail unless the operator or cert-manager created this Secret for this cluster, since both overwrite it."""
        names = self._wanted.names
        if found is not None and not certificates.is_issued_secret(found, names):
            self._check_operator_owns(found, names.issued_secret)

    def _check_operator_owns(self, found: Json, name: str) -> None:
        """Fail instead of overwriting a Secret that the operator did not create, because its key would be lost."""
        if not belongs_to_cluster(found, self._wanted.names):
            raise SourceUnusable(Refusal.FOREIGN_OBJECT, _describe_foreign_secret(name))

    def _parameters(self) -> CertificateParameters:
        tls, names = self._wanted.spec.tls, self._wanted.names
        return CertificateParameters(
            subject="Sybline member",
            hosts=certificates.host_names(self._wanted),
            identity=names.peer_identity,
            duration=tls.duration,
            renew_before=tls.renew_before,
            ca_duration=tls.ca_duration,
        )


def create_or_update(api: KubernetesApi, body: Json, found: Json | None) -> None:
    """Create an object, or update it with the resourceVersion of `found` as a precondition.

    Raises:
        ApiError: with status 409, the object changed.
    """
    if found is not None:
        version = found["metadata"]["resourceVersion"]
        api.apply({**body, "metadata": {**body["metadata"], "resourceVersion": version}})
    elif not api.create(body):
        raise ApiError(f"create {body['metadata']['name']}", HTTPStatus.CONFLICT, "it was created concurrently")


def _read_issued_material(found: Json | None) -> TlsKeyMaterial | None:
    """Return the issued material, or None if it is missing or cannot be used, so a new one is issued."""
    try:
        return None if found is None else key_material_from_secret_data(found.get("data", {}))
    except TlsFileError:
        return None


def _describe_foreign_secret(name: str) -> str:
    return f"the Secret {name} was not created by this operator and is not overwritten: replace or remove it"


def _annotations(found: Json) -> Json:
    return found["metadata"].get("annotations") or {}
