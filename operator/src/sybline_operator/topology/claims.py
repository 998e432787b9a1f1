"""Reconciles vhost, exchange, binding and policy resources. A claim is the broker's record of an object's owner."""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Final, NamedTuple

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from pydantic.alias_generators import to_camel

from sybline.conventions.claims import BindingKey, ClaimKind, split_claim
from sybline.conventions.exchange_kinds import kind_from_proto, kind_to_proto
from sybline.v1 import exchanges_pb2, vhosts_pb2
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of
from sybline_operator.resource import claimed as specs
from sybline_operator.resource.topology import TenantScope
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.observed import Outcome, Topology, Vhost
from sybline_operator.topology.resources import NotReady, Reason, Resource, namespace_of

_BYTES_MAX: Final = 2**64 - 1
_CLAIM_BYTES_MAX: Final = 1024
_FIXED: Final = ("internal", "hash_header", "hash_property")  # Of an exchange, beside its kind.


class ApplyResult(NamedTuple):
    """The result of applying a spec."""

    is_created: bool
    changes: list[str]


class ClaimedObject(ABC):
    """A broker object identified by its ownership claim, so that it can be deleted after its resource is gone."""

    # Users of a virtual host can write its claims. So an object that they may not delete is deleted only if a watch
    # has seen its resource go.
    is_administrative = False

    def __init__(self, name: str) -> None:
        self.name = name

    @abstractmethod
    def check_scope(self, scope: TenantScope, spec: Json) -> Iterator[str]:
        """Yield violations of the namespace's tenant scope. `spec` is empty if the resource was deleted."""

    @abstractmethod
    def apply(self, topology: Topology, vhost: Vhost, spec: Json) -> ApplyResult:
        """Make the object match a spec, or raise NotReady."""

    @abstractmethod
    def restrict_to_scope(self, vhost: Vhost, scope: TenantScope) -> None:
        """Undo the parts of this object that affect queues or exchanges outside its tenant's allowed name prefixes."""

    @abstractmethod
    def is_in_use(self, vhost: Vhost) -> bool:
        """Return whether the object is in use, so that DeleteIfEmpty must wait. It queries the broker afresh."""

    @abstractmethod
    def delete(self, vhost: Vhost) -> None:
        """Delete the object, if it exists."""


class _Vhost(ClaimedObject):
    is_administrative = True

    def check_scope(self, scope: TenantScope, spec: Json) -> Iterator[str]:
        if not scope.is_own:
            yield f"a {specs.VHOST_KIND} is allowed only in the cluster's own namespace, because it sets the limits"

    def apply(self, topology: Topology, vhost: Vhost, spec: Json) -> ApplyResult:
        given, key = specs.VhostSpec.model_validate(spec), topology.vhost_key(self.name)
        limits = given.limits.model_dump(exclude_none=True)
        if given.limits.max_bytes is not None:
            limits["max_bytes"] = min(bytes_of(str(given.limits.max_bytes)), _BYTES_MAX)
        # Members learn a new name of the default virtual host when they restart.
        found, default_name = topology.vhosts.get(key), topology.vhosts[""].about.name
        if key == default_name:
            raise NotReady(
                Reason.CONFLICT, f"{key!r} is still the name of the default virtual host until the members restart"
            )
        wanted = vhosts_pb2.PutVhostRequest(
            name=key or default_name,
            description=given.description,
            tags=given.tags,
            default_queue_type=given.default_queue_type,
            limits=limits,
        )
        changes = (
            []
            if found is None
            else _differences(found.about, wanted, "description", "tags", "default_queue_type", "limits")
        )
        if found is None or changes:
            vhost.call("Vhosts.PutVhost", wanted)
        if found is None:
            topology.vhosts[key] = Vhost(topology.broker, key, vhosts_pb2.Vhost(name=self.name))
        topology.vhosts[key].about.limits.CopyFrom(wanted.limits)  # They decide how its resources are applied.
        return ApplyResult(found is None, changes)

    def restrict_to_scope(self, vhost: Vhost, scope: TenantScope) -> None:
        """Do nothing, because tenants cannot own virtual hosts."""

    def is_in_use(self, vhost: Vhost) -> bool:
        listed = vhost.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
        return any(each.queues or each.connections for each in listed.vhosts if each.name == self.name)

    def delete(self, vhost: Vhost) -> None:
        vhost.call("Vhosts.DeleteVhost", vhosts_pb2.DeleteVhostRequest(name=self.name))


class _Exchange(ClaimedObject):
    def check_scope(self, scope: TenantScope, spec: Json) -> Iterator[str]:
        yield from scope.check("spec.name", [self.name])
        yield from scope.check("spec.alternate", filter(None, [spec.get("alternate")]))

    def apply(self, topology: Topology, vhost: Vhost, spec: Json) -> ApplyResult:
        given = specs.ExchangeSpec.model_validate(spec)
        if self.name.startswith("amq."):
            raise NotReady(
                Reason.INVALID_SPEC, "spec.name: names that begin with amq. are reserved for built-in exchanges"
            )
        wanted = exchanges_pb2.CreateExchangeRequest(
            name=self.name, kind=kind_to_proto(given.type), **given.model_dump(include={"alternate", *_FIXED})
        )
        found = vhost.exchanges.get(self.name)
        if found is None:
            vhost.call("Exchanges.CreateExchange", wanted)
            vhost.created_exchanges.add(self.name)
            return ApplyResult(True, [])
        if found.auto_delete:
            raise NotReady(Reason.CONFLICT, f"{self.name} is an auto-delete exchange, which the operator cannot manage")
        others = {"type": kind_from_proto(found.kind)} if found.kind != wanted.kind else {}
        others |= {
            to_camel(each): getattr(found, each) for each in _FIXED if getattr(found, each) != getattr(wanted, each)
        }
        if others:
            texts = ", ".join(f"spec.{key} must be {json.dumps(value)}" for key, value in others.items())
            raise NotReady(Reason.INVALID_SPEC, f"{texts} to match the existing exchange {self.name}")
        if changes := _differences(found, wanted, "alternate"):
            self._set_alternate(vhost, given.alternate)
        return ApplyResult(False, changes)

    def restrict_to_scope(self, vhost: Vhost, scope: TenantScope) -> None:
        alternate = vhost.exchanges.get(self.name, exchanges_pb2.Exchange()).alternate
        if alternate and scope.allows(self.name) and not scope.allows(alternate):
            self._set_alternate(vhost, "")

    def is_in_use(self, vhost: Vhost) -> bool:
        request = exchanges_pb2.ListBindingsRequest(exchange=self.name, page_size=1)
        return bool(vhost.call("Exchanges.ListBindings", request).bindings)

    def delete(self, vhost: Vhost) -> None:
        vhost.call("Exchanges.DeleteExchange", exchanges_pb2.DeleteExchangeRequest(name=self.name))

    def _set_alternate(self, vhost: Vhost, alternate: str) -> None:
        vhost.call("Exchanges.UpdateExchange", exchanges_pb2.UpdateExchangeRequest(name=self.name, alternate=alternate))


class _Binding(ClaimedObject):
    def __init__(self, name: str) -> None:
        super().__init__(name)
        key = self._key = BindingKey.parse(name)
        self._fields: Json = {
            "exchange": key.source,
            "routing_key": key.routing_key,
            "queue" if key.destination_type == "queue" else "destination_exchange": key.destination,
            "arguments": json.dumps(key.arguments) if key.arguments else "",
        }

    def check_scope(self, scope: TenantScope, spec: Json) -> Iterator[str]:
        """Yield scope violations.

        Binding from an exchange outside the scope would read another tenant's messages, and binding to a destination
        outside it would publish to that tenant.
        """
        yield from scope.check("spec.source", [self._key.source])
        yield from scope.check("spec.destination", [self._key.destination])

    def apply(self, topology: Topology, vhost: Vhost, spec: Json) -> ApplyResult:
        is_missing = self.name not in vhost.bindings
        if is_missing:
            vhost.call("Exchanges.Bind", exchanges_pb2.BindRequest(**self._fields))
        return ApplyResult(is_missing, [])

    def restrict_to_scope(self, vhost: Vhost, scope: TenantScope) -> None:
        if scope.allows(self._key.source) != scope.allows(self._key.destination) and self.name in vhost.bindings:
            self.delete(vhost)

    def is_in_use(self, vhost: Vhost) -> bool:
        return False

    def delete(self, vhost: Vhost) -> None:
        try:
            vhost.call("Exchanges.Unbind", exchanges_pb2.UnbindRequest(**self._fields))
        except Rejected as error:
            if error.broker_reason not in ("EXCHANGE_NOT_FOUND", "QUEUE_NOT_FOUND"):  # It went with one of its ends.
                raise


class _Policy(ClaimedObject):
    def check_scope(self, scope: TenantScope, spec: Json) -> Iterator[str]:
        if self.is_administrative and not scope.is_own:
            yield "spec.operator is allowed only in the cluster's own namespace, because it sets the limits"
        elif not scope.allows(""):
            yield "a policy needs an empty prefix in its virtual host, because its pattern can match every name"

    def apply(self, topology: Topology, vhost: Vhost, spec: Json) -> ApplyResult:
        given = specs.PolicySpec.model_validate(spec)
        wanted = vhosts_pb2.Policy(
            name=self.name,
            definition=_canonical_json(given.definition),
            **given.model_dump(include={"pattern", "apply_to", "priority", "operator"}),
        )
        found, changes = vhost.policies.get((self.name, given.operator)), []
        if found is not None:
            found.definition = _canonical_json(json.loads(found.definition))
            changes = _differences(found, wanted, "pattern", "apply_to", "priority", "definition")
        if found is None or changes:
            vhost.call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=wanted))
        return ApplyResult(found is None, changes)

    def restrict_to_scope(self, vhost: Vhost, scope: TenantScope) -> None:
        """Delete the policy if its tenant is now limited to a name prefix: it could match other tenants' queues."""
        is_shared = bool(scope.prefixes) and not scope.allows("")
        if is_shared and not self.is_administrative and (self.name, False) in vhost.policies:
            self.delete(vhost)

    def is_in_use(self, vhost: Vhost) -> bool:
        return False

    def delete(self, vhost: Vhost) -> None:
        vhost.call(
            "Vhosts.DeletePolicy", vhosts_pb2.DeletePolicyRequest(name=self.name, operator=self.is_administrative)
        )


class _OperatorPolicy(_Policy):
    is_administrative = True


_BY_NOUN: Final[dict[str, type[ClaimedObject]]] = {
    ClaimKind.VHOST: _Vhost,
    ClaimKind.EXCHANGE: _Exchange,
    ClaimKind.BINDING: _Binding,
    ClaimKind.POLICY: _Policy,
    ClaimKind.OPERATOR_POLICY: _OperatorPolicy,
}


def object_from_claim(claim: str) -> ClaimedObject:
    """Return the object that a claim such as "exchange/orders" names.

    Raises:
        ValueError: the claim does not have a format that the operator uses.
    """
    noun, name = split_claim(claim)
    if noun not in _BY_NOUN:
        raise ValueError(f"{claim!r} is not a valid ownership claim: unknown object kind {noun!r}")
    return _BY_NOUN[noun](name)


def check_claimed_object_scope(resource: Resource, scope: TenantScope) -> Iterator[str]:
    """Yield the reasons why a resource is outside its namespace's scope."""
    return object_from_claim(resource.key).check_scope(scope, resource.spec)


def restrict_claimed_object_to_scope(topology: Topology, resource: Resource, scope: TenantScope) -> None:
    """Undo the parts of an applied resource that are now outside its namespace's scope."""
    vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
    if vhost is not None and vhost.claim(resource.key).name == resource.owner:
        object_from_claim(resource.key).restrict_to_scope(vhost, scope)


def create_or_update_object(topology: Topology, vhost: Vhost, resource: Resource) -> ApplyResult:
    """Create or update a resource's broker object without recording ownership, or raise NotReady."""
    if len(resource.key.encode()) > _CLAIM_BYTES_MAX:
        raise NotReady(
            Reason.INVALID_SPEC,
            f"the resource's names, routing key and arguments exceed {_CLAIM_BYTES_MAX} bytes as JSON",
        )
    claimed, owner = object_from_claim(resource.key), vhost.claim(resource.key).name
    # Otherwise, a user of the virtual host could write a claim that keeps its limits from being applied.
    if not claimed.is_administrative or namespace_of(owner) == resource.namespace:
        topology.check_owner(resource, owner)
    return claimed.apply(topology, vhost, resource.spec)


def apply_and_claim_object(topology: Topology, resource: Resource, outcome: Outcome) -> None:
    """Create or update a resource's broker object, then record ownership, so that a failed resource owns nothing.

    Raises:
        NotReady: it cannot be applied.
    """
    vhost, claim = topology.find_vhost(resource.vhost), resource.key
    before, subject = vhost.claim(claim), claim.replace("/", " ", 1)
    applied = create_or_update_object(topology, vhost, resource)
    owner = topology.build_owner(resource)
    if before != owner:
        vhost.set_claim(claim, owner)
    if resource.was_applied:
        outcome.drift += [f"{subject} was missing"] if applied.is_created else applied.changes
    elif not applied.is_created and before.name != resource.owner:
        outcome.events.append(("Normal", "Adopted", f"Adopted the existing {subject}"))
        outcome.adoption += applied.changes


def _differences(found: Message, wanted: Message, *fields: str) -> list[str]:
    """Return "field: old -> new" for each of `fields` that differs between two protobuf messages."""
    has, gets = (MessageToDict(each, preserving_proto_field_name=True) for each in (found, wanted))
    return [
        f"{to_camel(each)}: {has.get(each) or 'none'} -> {gets.get(each) or 'none'}"
        for each in fields
        if getattr(found, each) != getattr(wanted, each)
    ]


def _canonical_json(definition: Json) -> str:
    return json.dumps(definition, sort_keys=True)
