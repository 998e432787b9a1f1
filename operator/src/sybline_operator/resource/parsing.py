"""Parses and validates the spec of a SyblineCluster.

The API server has already validated the spec against the CRD. This module checks what a schema cannot express.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from typing import Any, Final

from pydantic import ValidationError
from pydantic.alias_generators import to_camel

from sybline.config import ConfigError, validate_settings_tree
from sybline.conventions.identities import RESERVED_PARAMETERS
from sybline.state_machine.versions import FLOOR
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of, is_greater
from sybline_operator.names import Names
from sybline_operator.resource import pod_rules
from sybline_operator.resource.logins import LOGIN_VOLUME
from sybline_operator.resource.metadata import check_metadata
from sybline_operator.resource.services import Service
from sybline_operator.resource.sessions import REDIS_VOLUME, redis_secret_values, with_session_store_settings
from sybline_operator.resource.spec import DEFINITIONS_VOLUME, Amqp, ClusterSpec
from sybline_operator.resource.tls import HOST_NAME

# Keys of the broker's configuration that only the operator may set, each with the reason.
OWNED_KEYS: Final = {
    "development": "a cluster on Kubernetes is not a development cluster",
    "member": "names, addresses and disks come from the StatefulSet",
    "definitions_file": "spec.definitions names the ConfigMap or the Secret that has it",
    "listen": "the services and probes name the ports",
    "peer": "the secret of the members is generated",
    "admin": "the first administrator is generated",
    "tls": "spec.tls says where certificates come from",
    "passwords": "a pepper here could be read in a ConfigMap: name a Secret in spec.pepperSecretRef",
    "redis": "spec.sessions.redis says how to reach it",
    "oidc": "spec.oidc names the provider",
    "service_accounts": "spec.serviceAccounts also mounts what members need",
    "amqp": "spec.amqp also opens the port in the Services and the NetworkPolicy",
    "management": "spec.management also opens the port in the Services and the NetworkPolicy",
}
# Single keys of sections whose other keys belong to the user.
_OWNED_SESSION_KEYS: Final = ("store", "realm")


class SpecError(Exception):
    """The spec is invalid. Each problem is one line."""

    def __init__(self, problems: tuple[str, ...]) -> None:
        super().__init__("; ".join(problems))
        self.problems = problems


def parse_spec(raw: Mapping[str, Any]) -> ClusterSpec:
    """Parse and validate a spec.

    Raises:
        SpecError: the spec is invalid.
    """
    try:
        spec = ClusterSpec.model_validate(dict(raw))
    except ValidationError as error:
        raise SpecError(tuple(_format_error(part) for part in error.errors())) from error
    problems = [
        f"spec.config.{key} is set by the operator: {reason}"
        for key, reason in OWNED_KEYS.items()
        if key in spec.config
    ]
    if spec.replicas % 2 == 0 and not spec.allow_even_replicas:
        problems.append(
            f"spec.replicas is {spec.replicas}: an even number of members tolerates no more failures than "
            f"{spec.replicas - 1}; set spec.allowEvenReplicas if you want it in any case"
        )
    if re.search(r"\s", spec.image):
        problems.append(f"spec.image: {spec.image!r} has white space in it, so no pod could be created")
    if spec.max_state_version is not None and spec.max_state_version < FLOOR:
        problems.append(
            f"spec.maxStateVersion is {spec.max_state_version}, but members serve only from state version {FLOOR} on: "
            "remove it to finish the held upgrade, which can then no longer be rolled back"
        )
    if spec.definitions is not None and not (spec.definitions.config_map_name or spec.definitions.secret_name):
        problems.append("spec.definitions: name the ConfigMap or the Secret that has the file")
    problems += _check_storage_size(spec)
    problems += _check_sessions(spec)
    problems += [
        f"spec.tls.extraNames: {name!r} is neither a host name in ASCII nor an address; it may not have a port"
        for name in spec.tls.extra_names
        if not _is_host(name)
    ]
    problems += _check_config(spec)
    problems += _check_resources(spec)
    problems += _check_scraping(spec)
    if spec.console.enabled and spec.tls.client_auth == "Required" and not spec.console.secret_name:
        problems.append(
            "spec.console: members would reject it, because spec.tls.clientAuth is Required; name a Secret with a "
            "certificate in spec.console.secretName"
        )
    problems += _check_logins(spec)
    problems += _check_backup(spec)
    problems += _check_service("spec.service", spec.service)
    problems += _check_external_service(spec)
    problems += _check_optional_ports(spec)
    problems += _check_network_policy_peers("clients", spec.network_policy.clients)
    problems += _check_network_policy_peers("metrics", spec.network_policy.metrics)
    problems += _check_user_metadata_and_pod_template(spec)
    if problems:
        raise SpecError(tuple(problems))
    return spec


def _check_logins(spec: ClusterSpec) -> Iterator[str]:
    tls, client = spec.tls, spec.console.oidc
    is_https = spec.oidc is not None and spec.oidc.issuer.startswith("https://")
    if spec.oidc is not None and not is_https and not (spec.oidc.jwks_secret_ref or spec.oidc.jwks_url):
        yield "spec.oidc.issuer must be an https URL, unless spec.oidc.jwksSecretRef or jwksUrl has the keys"
    elif tls.client_ca and not (tls.enabled and (tls.client_login or tls.client_auth == "Required")):
        yield "spec.tls.clientCASecretRef needs TLS, and either spec.tls.clientLogin or clientAuth: Required"
    elif spec.logins:
        try:
            validate_settings_tree({"development": True, "tls.enabled": spec.tls.enabled, **spec.logins}, under="spec")
        except ConfigError as error:
            yield from (re.sub(r"spec\.[\w.]+", lambda key: _to_spec_field(key[0]), each) for each in error.problems)
    if client is None:
        return
    if spec.oidc is None or not (client.issuer or spec.oidc.issuer).startswith("https://"):
        yield "spec.console.oidc needs spec.oidc, and an https URL in its own issuer or else in spec.oidc.issuer"
    for name, value in client.parameters.items():
        if name in RESERVED_PARAMETERS:
            yield f"spec.console.oidc.parameters: the parameter {name} is reserved for the console"
        elif not (re.fullmatch(r"[\w.-]+", name) and value.strip()):
            yield f"spec.console.oidc.parameters: {name!a} must be a plain name, and have a value"


def _to_spec_field(setting: str) -> str:
    return ".".join(map(to_camel, setting.split(".")))


def _check_backup(spec: ClusterSpec) -> Iterator[str]:
    if spec.backup is not None and spec.tls.client_auth == "Required" and not spec.backup.certificate_secret_name:
        yield (
            "spec.backup: members would reject its Jobs, because spec.tls.clientAuth is Required; name a Secret with a "
            "certificate in spec.backup.certificateSecretName"
        )
    if (source := spec.bootstrap.source) is not None and source.s3 is None and spec.backup is None:
        yield "spec.bootstrap.from: name the location in s3, or set spec.backup"
    yield from check_metadata("spec.jobTemplate", spec.job_template)
    yield from pod_rules.check_env_variables("spec.jobTemplate.env", spec.job_template.env)


def check_references(spec: ClusterSpec, names: Names) -> None:
    """Reject a spec that refers to the operator's own objects, such as a sidecar that mounts a member's disk.

    Raises:
        SpecError: the spec refers to them.
    """
    extra = spec.pod_template
    problems = [
        *pod_rules.check_member_object_references("spec.podTemplate.volumes", extra.volumes, names),
        *pod_rules.check_member_object_references("spec.podTemplate.containers", extra.containers, names),
        *pod_rules.check_member_object_references("spec.jobTemplate.env", spec.job_template.env, names),
    ]
    named = [("spec.tls.secretName", spec.tls.secret_name)]
    if spec.definitions is not None:
        named.append(("spec.definitions.secretName", spec.definitions.secret_name))
    named += [(value.field, value.secret) for value in (*redis_secret_values(spec.sessions), *spec.login_secret_values)]
    if spec.console.oidc is not None and spec.console.oidc.client_secret_ref is not None:
        named.append(("spec.console.oidc.clientSecretRef", spec.console.oidc.client_secret_ref.name))
    problems += [
        f"{field}: the Secret {secret} is the operator's; name another one"
        for field, secret in dict.fromkeys(named)
        if secret in names.secrets
    ]
    if spec.admin_secret_name in (names.peer_secret, names.tls_secret, names.issued_secret, names.ca_secret):
        problems.append(
            f"spec.adminSecretName: the Secret {spec.admin_secret_name} is the operator's; name another one"
        )
    if problems:
        raise SpecError(tuple(problems))


def parse_minimal_spec(raw: Mapping[str, Any]) -> ClusterSpec:
    """Parse only the basic fields of an invalid spec, enough to report status and renew certificates.

    Raises:
        SpecError: that part is rejected, too.
    """
    needed = ("replicas", "allowEvenReplicas", "storage", "tls", "paused", "hibernate")
    part = {key: raw[key] for key in needed if key in raw}
    try:  # Certificates are still renewed, and a policy may require the user's labels on their Secrets.
        return parse_spec({**part, "commonMetadata": raw.get("commonMetadata", {})})
    except SpecError:
        return parse_spec(part)


def with_last_valid_amqp_spec(cluster: Json) -> Json:
    """Return the SyblineCluster, with the last valid `spec.amqp` (kept in the status) if its spec is invalid."""
    spec, accepted = cluster["spec"], cluster.get("status", {}).get("amqp")
    if accepted is None or accepted == Amqp.model_validate(spec.get("amqp", {})).to_status():
        return cluster
    try:
        check_references(parse_spec(spec), Names.of(cluster))
    except SpecError:
        return {**cluster, "spec": {**spec, "amqp": accepted}}
    return cluster


def _check_storage_size(spec: ClusterSpec) -> Iterator[str]:
    try:
        is_size = bytes_of(spec.storage.size) > 0
    except ValueError:
        is_size = False
    if not is_size:
        yield f"spec.storage.size is {spec.storage.size!r}: a size is a quantity such as 10Gi"


def _is_host(name: str) -> bool:
    if re.fullmatch(HOST_NAME, name):
        return True
    try:
        ip_address(name)
    except ValueError:
        return False
    return True


def _check_resources(spec: ClusterSpec) -> Iterator[str]:
    """Yield errors for resource requests above their limits, and for memory limits below 1Mi.

    Before 1.34, Kubernetes reports an excessive request only when it creates the first pod.
    """
    beside = [
        (f"spec.podTemplate.containers.{container['name']}.resources", container["resources"])
        for container in spec.pod_template.containers
        if container.get("resources")
    ]
    beside.append(("spec.jobTemplate.resources", spec.job_template.resources))
    for where, resources in (("spec.resources", spec.resources), *beside):
        requests, most = resources.get("requests") or {}, resources.get("limits") or {}
        for name in sorted(requests.keys() & most.keys()):
            if is_greater(requests[name], most[name]):
                yield f"{where}.requests.{name}: {requests[name]} is more than the limit of {most[name]}"
        memory = most.get("memory", 0)
        if is_greater(memory, 0) and is_greater("1Mi", memory):
            yield (
                f"{where}.limits.memory: {memory} is too little for any program: a number alone is in bytes, and m is "
                "a thousandth of a byte; write, for example, 512Mi"
            )


def _check_network_policy_peers(field: str, peers: list[Json] | None) -> Iterator[str]:
    """Yield an error for each invalid CIDR. One would get the NetworkPolicy rejected, leaving all ports open."""
    blocks = [peer["ipBlock"] for peer in peers or () if peer.get("ipBlock")]
    ranges = (each for block in blocks for each in (block["cidr"], *block.get("except", ())))
    yield from _check_cidrs(f"spec.networkPolicy.{field}", ranges)


def _check_service(where: str, service: Service) -> Iterator[str]:
    """Yield an error for each field that is invalid, or not allowed for the Service's type."""
    if service.external_traffic_policy and service.type == "ClusterIP":
        yield f"{where}.externalTrafficPolicy: only for the types NodePort and LoadBalancer"
    if service.load_balancer_source_ranges and service.type != "LoadBalancer":
        yield f"{where}.loadBalancerSourceRanges: only for the type LoadBalancer"
    yield from _check_cidrs(f"{where}.loadBalancerSourceRanges", service.load_balancer_source_ranges)
    yield from pod_rules.check_reserved_names(f"{where}.annotations", service.annotations)


def _check_external_service(spec: ClusterSpec) -> Iterator[str]:
    if (service := spec.external_service) is None:
        return
    where = "spec.externalService"
    yield from _check_service(where, service)
    ports = service.node_ports
    if (ports.rest or ports.management) and not service.has_http_apis:
        yield f"{where}.nodePorts: the ports rest and management need {where}.rest"
    for name in sorted(ports.model_dump(exclude_none=True).keys() - {"grpc", "rest", *spec.optional_ports}):
        yield f"{where}.nodePorts.{name}: there is no such port without spec.{name}.enabled"


def _check_optional_ports(spec: ClusterSpec) -> Iterator[str]:
    """Yield errors for sidecars that use the AMQP or management port while that listener is enabled.

    The ports are not always reserved, because older specs may use them.
    """
    for name, number in spec.optional_ports.items():
        for container in spec.pod_template.containers:
            if any(port["containerPort"] == number or port.get("name") == name for port in container.get("ports", ())):
                yield (
                    f"spec.podTemplate.containers.{container['name']}: with spec.{name}, the port {number} and the "
                    f"port name {name} are the broker's"
                )


def _check_cidrs(where: str, ranges: Iterable[str]) -> Iterator[str]:
    for text in ranges:
        try:
            ip_network(text, strict=False)
            is_range = text.partition("/")[2].isdecimal()
        except ValueError:
            is_range = False
        if not is_range:
            yield f"{where}: {text!r} is not a range of addresses, such as 192.0.2.0/24"


def _check_sessions(spec: ClusterSpec) -> Iterator[str]:
    """Yield the errors in the choice of the session store."""
    if spec.sessions.store == "Redis" and spec.sessions.redis is None:
        yield "spec.sessions.redis: is missing, so members would not know the address of Redis"
    own = spec.config.get("sessions")
    for key in _OWNED_SESSION_KEYS:
        if isinstance(own, dict) and key in own:
            yield f"spec.config.sessions.{key} is set by the operator: use spec.sessions.{key}"


def _check_config(spec: ClusterSpec) -> list[str]:
    """Return the problems that members would report about their configuration."""
    own = {key: value for key, value in spec.config.items() if key not in OWNED_KEYS}
    given = {
        **with_session_store_settings(own, spec.sessions),
        "peer": {"secret_file": "secret"},
        "admin": {"password_file": "password"},
        "tls": {"enabled": spec.tls.enabled},
        "amqp": spec.amqp.settings(),
    }
    try:
        validate_settings_tree(given, under="spec.config")
    except ConfigError as error:
        return [_rewrite_config_paths_as_spec_fields(problem) for problem in error.problems]
    return []


def _rewrite_config_paths_as_spec_fields(problem: str) -> str:
    """Rewrite `spec.config` paths in an error to the `spec.amqp` or `spec.sessions.redis` fields they came from."""
    for name, field in Amqp.model_fields.items():
        problem = problem.replace(f"spec.config.amqp.{name}", f"spec.amqp.{field.alias}")
    return problem.replace("spec.config.redis.", "spec.sessions.redis.")


def _check_scraping(spec: ClusterSpec) -> Iterator[str]:
    """Yield an error if metrics require a client certificate, but the PodMonitor has none."""
    metrics = spec.config.get("metrics")
    asked = isinstance(metrics, dict) and str(metrics.get("require_client_cert", "")).lower()
    if spec.monitoring.pod_monitor and asked == "true" and not spec.monitoring.secret_name:
        yield (
            "spec.monitoring.podMonitor: members would reject Prometheus, because "
            "spec.config.metrics.require_client_cert is true; set spec.monitoring.secretName to a Secret with a "
            "certificate for Prometheus"
        )


def _check_user_metadata_and_pod_template(spec: ClusterSpec) -> Iterator[str]:
    """Yield problems with the user's additions to the operator's objects."""
    extra = spec.pod_template
    yield from check_metadata("spec.commonMetadata", spec.common_metadata)
    yield from pod_rules.check_reserved_names("spec.monitoring.labels", spec.monitoring.labels)
    yield from pod_rules.check_reserved_names("spec.podTemplate.labels", extra.labels)
    yield from pod_rules.check_annotations("spec.podTemplate.annotations", extra.annotations)
    yield from pod_rules.check_env_variables("spec.podTemplate.env", extra.env)
    # These two names are reserved only when in use, because older specs may have volumes of the same names.
    own = pod_rules.OWN_VOLUMES | ({REDIS_VOLUME} if any(redis_secret_values(spec.sessions)) else set())
    own |= {LOGIN_VOLUME} if spec.logins else set()
    own |= set() if spec.definitions is None else {DEFINITIONS_VOLUME}
    yield from pod_rules.check_volumes("spec.podTemplate.volumes", extra.volumes, own)
    yield from pod_rules.check_sidecars("spec.podTemplate.containers", extra.containers, own)


def _format_error(error: Any) -> str:
    path = ".".join(("spec", *(str(part) for part in error["loc"])))
    return f"{path}: {error['msg']}"
