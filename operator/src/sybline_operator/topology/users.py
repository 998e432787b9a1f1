"""Applies a SyblineUser: its permissions, its password and its Secret."""

import secrets
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial

from sybline.conventions.identities import KUBERNETES, service_account_subject
from sybline.conventions.role_names import per_user_role_name
from sybline.conventions.user_grants import ACTIONS, CELERY, CELERY_DIRECT, CELERY_EXTRAS, DRAMATIQ, expand_grants
from sybline.util.shell import format_command, operand_words
from sybline.v1 import accounts_pb2 as pb
from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.resource.metadata import check_metadata
from sybline_operator.resource.topology import TenantScope, UserSpec
from sybline_operator.topology.observed import Outcome, Topology, read_owner_data
from sybline_operator.topology.resources import NotReady, Reason, Resource
from sybline_operator.topology.restored_users import DISABLED, enable_restored_user
from sybline_operator.topology.user_privileges import ROOT, apply_privileges, check_tags, check_user_may_be_adopted
from sybline_operator.topology.user_secret import Listeners, UserSecret, read_referenced_password

Allowed = Mapping[str, frozenset[str]]  # Queues or routing keys, by action.


def check_user_scope(resource: Resource, scope: TenantScope) -> Iterator[str]:
    """Yield errors for the user name, permissions, roles and tags that exceed the tenant's scope."""
    if resource.target != f"{resource.namespace}.{resource.name}":
        yield from scope.check("spec.username", [resource.target])
    for field in (*ACTIONS, DRAMATIQ):
        yield from scope.check(f"spec.{field}", resource.spec.get(field, ()))
    if resource.spec.get(CELERY) and not scope.allows(""):
        yield "spec.celery needs an empty prefix in spec.tenants, because it controls all workers of the virtual host"
    for field in (CELERY_EXTRAS, CELERY_DIRECT):
        if resource.spec.get(field) and not scope.allows(""):
            yield f"spec.{field} needs an empty prefix in spec.tenants, like spec.celery"
    if resource.spec.get("roles") and not scope.is_own:
        yield "spec.roles is allowed only in the cluster's own namespace, because roles are not confined to a prefix"
    yield from check_tags(resource, scope)


def _check_username_not_reserved(topology: Topology, resource: Resource) -> None:
    """Raise NotReady if the user name is reserved for another namespace.

    Names that start with "<namespace>." are reserved for that namespace. The exceptions are resources in the cluster's
    own namespace, and prefixes granted explicitly in `spec.tenants`.
    """
    cluster, (namespace, dot, _) = topology.cluster, resource.target.partition(".")
    scope = TenantScope.of(cluster, resource.namespace, resource.vhost)
    known = {cluster["metadata"]["namespace"], *(each["namespace"] for each in cluster["spec"].get("tenants", ()))}
    is_granted = scope.is_own or resource.target.startswith(tuple(filter(None, scope.prefixes)))
    if dot and namespace in known - {resource.namespace} and not is_granted:
        text = f"spec.username: names that begin with '{namespace}.' are reserved for the namespace {namespace}"
        raise NotReady(Reason.NOT_ALLOWED, text)


def _check_spec(topology: Topology, resource: Resource, spec: UserSpec) -> None:
    """Raise NotReady before making any change if the spec is certain to be rejected."""
    if problems := list(check_metadata("spec.commonMetadata", spec.common_metadata)):
        raise NotReady(Reason.INVALID_SPEC, "; ".join(problems))
    if spec.service_account_name:
        topology.require_service_account_logins()
    owner = topology.users.get(resource.target, pb.User()).owner.name
    topology.check_owner(resource, owner)
    if not resource.manages(owner):
        _check_username_not_reserved(topology, resource)


def restrict_user_to_scope(topology: Topology, resource: Resource, scope: TenantScope) -> None:
    """Revoke a user's permissions outside its namespace's current scope; all of them if it is no longer a tenant."""
    listed = topology.users.get(resource.target)
    if listed is None or listed.owner.name != resource.owner:
        return
    vhost = topology.vhost_key(resource.vhost)
    is_expelled = bool(vhost) and not scope.prefixes  # Any role would still let it connect to that virtual host.
    if listed.name == topology.broker.access.user:  # The operator would lock itself out.
        return
    _unassign_roles(topology, listed, _roles_in_other_vhosts(topology, listed, None if is_expelled else vhost))
    if is_expelled or (vhost and vhost not in listed.vhosts):
        return
    user = topology.find_user(listed.name, vhost) or listed
    has = _permissions_in_role(topology, user.name)
    kept = {action: frozenset(filter(scope.allows, names)) for action, names in has.items()}
    if user.roles and (kept != has or _roles_comparable_to_spec(user)):
        request = _build_request(resource, kept)
        request.owner.CopyFrom(user.owner)
        del request.roles[:]
        topology.broker.call("Accounts.ApplyUser", request, vhost=vhost)


def _roles_in_other_vhosts(topology: Topology, user: pb.User, home: str | None) -> list[tuple[str, str]]:
    """Return a user's (virtual host, role) pairs outside the virtual host `home`.

    The built-in role DENY, which disables a user, is omitted.
    """
    others = sorted({"", *(name for name in user.vhosts if name in topology.vhosts)} - {home})
    found = ((vhost, topology.find_user(user.name, vhost) or pb.User()) for vhost in others)
    return [(vhost, role) for vhost, there in found for role in there.roles if role != DISABLED]


def _unassign_roles(topology: Topology, user: pb.User, roles: list[tuple[str, str]]) -> None:
    for vhost, role in roles:
        topology.broker.call(
            "Accounts.UnassignRole", pb.UnassignRoleRequest(username=user.name, role=role), vhost=vhost
        )


def _restrict_to_vhost(topology: Topology, resource: Resource, user: pb.User, vhost: str) -> list[str]:
    """Remove a user's roles in all virtual hosts but `vhost`, and return a message for each removal.

    Otherwise the credentials in the user's Secret would give access to those virtual hosts.

    Raises:
        NotReady: the resource may not adopt this user.
    """
    roles = _roles_in_other_vhosts(topology, user, vhost)
    if not resource.manages(user.owner.name) or ROOT in user.roles:  # Only the operator's own login still has ROOT.
        scope = TenantScope.of(topology.cluster, resource.namespace, vhost)
        check_user_may_be_adopted(topology, user, scope, vhost, has_roles_elsewhere=bool(roles))
    _unassign_roles(topology, user, roles)
    return [f"user {user.name} had the role {role} in another virtual host" for _, role in roles]


def apply_user(
    api: KubernetesApi, topology: Topology, resource: Resource, outcome: Outcome, listeners: Listeners
) -> None:
    """Make the broker's user and its Secret match a SyblineUser. Progress is recorded in `outcome`, even on failure.

    A new password is set in the broker first, then written to the Secret, then confirmed to the broker (M-4).

    Raises:
        NotReady: it cannot be applied.
        ApiError: the API server does not respond, or the Secret has changed meanwhile.
    """
    name, spec = resource.target, UserSpec.model_validate(resource.spec)
    _check_spec(topology, resource, spec)
    vhost, listed = topology.find_vhost(resource.vhost).name, topology.users.get(name)
    found = topology.find_user(name, vhost)
    secret = UserSecret(api, resource, spec, vhost)
    elsewhere = [] if listed is None else _restrict_to_vhost(topology, resource, listed, vhost)
    is_bound = bool(spec.service_account_name)  # Its password is "", which removes the one that it had.
    drift = [*elsewhere, *_find_drift(topology, found, resource, has_secret=is_bound or bool(secret.password))]
    restored = found if found is not None and topology.is_from_backup(found.owner) else None
    send = partial(_call_apply_user, topology, resource, vhost, restored)
    stored, trusted = "" if is_bound else secret.password, secret.ca
    owner = topology.build_owner(resource)
    is_current = found is not None and found.owner == owner and found.password_version == secret.version
    if (stored or is_bound) and resource.was_applied and (drift or not is_current):
        send(stored, secret.version)
    password = "" if is_bound else _choose_password(api, resource, spec, secret)
    secret.dry_run_write(password, listeners)
    # Unlike a repair, an edit waits until the rest of it is known to work.
    if (stored or is_bound) and not resource.was_applied:
        send(stored, secret.version)
    if password != stored:
        send(password, "")
        reach_crash_point("after-new-password")
    if secret.write(password, listeners):
        reach_crash_point("after-secret-written")
        send(password, secret.version)
    if restored is not None:
        enable_restored_user(topology, restored, secret.version)
        _call_apply_user(topology, resource, vhost, None, password, secret.version)
    privileges = apply_privileges(topology, resource, listed or pb.User(name=name), outcome)
    if found is not None and _is_of_another_resource(found, resource) and not resource.was_applied:
        outcome.events.append(("Normal", "Adopted", f"Adopted the existing user {name}"))
        outcome.adoption += [*elsewhere, *_describe_permission_drift(topology, found, resource), *privileges]
        if found.password_version and not (stored or is_bound or spec.password_from):
            outcome.adoption.append(f"user {name} has a new password, because its Secret was missing; restart its pods")
    if stored and password != stored:
        outcome.events.append(("Normal", "PasswordRotated", f"The Secret {secret.name} has a new password"))
    outcome.events += _ca_replaced_events(secret, trusted, listeners.ca)
    outcome.drift += [*drift, *privileges] if resource.was_applied and restored is None else ()
    user = topology.users[name]
    if user is not listed:  # It was changed.
        user = topology.read_user(name, "") or user
        found = topology.read_user(name, vhost) if vhost else user
    _fill_status(user, secret, outcome)
    if DISABLED in (*user.roles, *(found or user).roles):
        command = format_command("sybline", "users", "enable", *operand_words(name))
        raise NotReady(Reason.DISABLED, f"user {name} is disabled; `{command}` enables it")


def _is_of_another_resource(user: pb.User, resource: Resource) -> bool:
    """Return whether a user has no owner, another one, or an earlier resource of the same name."""
    created = read_owner_data(user.owner).get("created", resource.created)
    return (user.owner.name, created) != (resource.owner, resource.created)


def create_user_without_secret(api: KubernetesApi, topology: Topology, resource: Resource) -> None:
    """Create the broker user without writing its Secret yet, so that queue ACLs can already name the user.

    Raises the same errors as `apply_user`.
    """
    spec = UserSpec.model_validate(resource.spec)
    _check_spec(topology, resource, spec)
    vhost = topology.find_vhost(resource.vhost).name
    secret = UserSecret(api, resource, spec, vhost)
    _call_apply_user(
        topology,
        resource,
        vhost,
        None,
        "" if spec.service_account_name else _choose_password(api, resource, spec, secret),
        "",
    )


def _call_apply_user(
    topology: Topology, resource: Resource, vhost: str, restored: pb.User | None, password: str, version: str
) -> None:
    """Create or update the broker user through the ApplyUser RPC.

    `restored` is the existing user if it came from a backup. It then stays marked as restored, and its old password
    gets no grace period.
    """
    name, request = resource.target, _build_request(resource, _permissions_in_spec(resource))
    before = topology.users.get(name, pb.User())
    request.owner.CopyFrom(topology.build_owner(resource))
    request.expected_owner, request.password, request.password_version = before.owner.name, password, version
    request.identities.extend(_list_identities(resource))
    if restored is not None:  # Its password may have been revoked since the backup.
        request.owner.data, request.grace_ms = restored.owner.data, 0
    topology.broker.call("Accounts.ApplyUser", request, vhost=vhost)
    # A later resource may name the same user, and `disable_restored_user` must find its virtual host.
    roles = [role for role in before.roles if not vhost or role == DISABLED]
    topology.users[name] = pb.User(name=name, owner=request.owner, roles=roles, vhosts=[vhost] if vhost else [])


def _ca_replaced_events(secret: UserSecret, trusted: str, ca: str) -> Iterator[tuple[str, str, str]]:
    if trusted and ca and not _split_pem(trusted) & _split_pem(ca):
        text = f"The cluster has a new CA, as after a restore: restart the pods that read the Secret {secret.name}"
        yield "Warning", "CaReplaced", text


def _split_pem(bundle: str) -> set[str]:
    return {"".join(each.split()) for each in bundle.split("-----END CERTIFICATE-----")} - {""}


def _choose_password(api: KubernetesApi, resource: Resource, spec: UserSpec, secret: UserSecret) -> str:
    if spec.password_from is not None:
        return read_referenced_password(api, resource.namespace, spec.password_from)
    if secret.password and not secret.is_rotation_due:
        return secret.password
    return secrets.token_urlsafe(limits.PASSWORD_BYTES)


def _build_request(resource: Resource, allowed: Allowed) -> pb.ApplyUserRequest:
    spec = UserSpec.model_validate(resource.spec)
    return pb.ApplyUserRequest(
        username=resource.target,
        rights=[pb.Right(action=action, allow=sorted(names)) for action, names in allowed.items() if names],
        roles=spec.roles,
        grace_ms=spec.password_grace_period // timedelta(milliseconds=1),
    )


def _list_identities(resource: Resource) -> list[pb.Identity]:
    account = resource.spec.get("serviceAccountName")
    return (
        [pb.Identity(issuer=KUBERNETES, subject=service_account_subject(resource.namespace, account))]
        if account
        else []
    )


def _permissions_in_spec(resource: Resource) -> Allowed:
    return {action: frozenset(names) for action, names in expand_grants(resource.spec).items()}


def _permissions_in_role(topology: Topology, username: str) -> Allowed:
    role = topology.roles.get(per_user_role_name(username), pb.Role())
    return {right.action: frozenset(right.allow) for right in role.rights}


def _roles_comparable_to_spec(user: pb.User) -> set[str]:
    """Return the user's roles to compare with `spec.roles`.

    This omits the generated role that holds the user's own permissions, and the role DENY, which disables a user.
    """
    return set(user.roles) - {per_user_role_name(user.name), DISABLED}


def _find_drift(topology: Topology, user: pb.User | None, resource: Resource, *, has_secret: bool) -> Iterator[str]:
    """Yield how the broker and the Secret differ from the spec."""
    name = resource.target
    if not has_secret:
        yield "the Secret or its password was missing"
    if user is None:
        yield f"user {name} was missing"
        return
    yield from _describe_permission_drift(topology, user, resource)
    if not user.password_version:
        yield f"user {name} had another password than its Secret"


def _describe_permission_drift(topology: Topology, user: pb.User, resource: Resource) -> Iterator[str]:
    name = user.name
    role = topology.roles.get(per_user_role_name(name), pb.Role())
    if _permissions_in_role(topology, name) != _permissions_in_spec(resource) or any(
        right.deny for right in role.rights
    ):
        yield f"user {name} had other permissions"
    if list(user.identities) != _list_identities(resource):
        yield f"user {name} had the identities [{', '.join(each.subject for each in user.identities)}]"
    if _roles_comparable_to_spec(user) != set(resource.spec.get("roles", ())) - {
        per_user_role_name(name),
        DISABLED,
    } or (per_user_role_name(name) not in user.roles):
        yield f"user {name} had the roles [{', '.join(user.roles)}]"


def _fill_status(user: pb.User, secret: UserSecret, outcome: Outcome) -> None:
    until = datetime.fromtimestamp(user.previous_password_until_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    outcome.status |= {
        "secretName": secret.name,
        "secretVersion": secret.resource_version,
        "previousPasswordUntil": until if user.previous_password_until_ms else None,
    }
