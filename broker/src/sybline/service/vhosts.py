"""Virtual hosts and policies for all adapters: their names, their validation, and their changes (V-1 to V-7)."""

import asyncio
from typing import Final

import structlog

from sybline import limits
from sybline.queue_options.advice import unit_warnings
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText
from sybline.service.gate import Gate
from sybline.service.validation import (
    check_binding_key,
    check_exchange_name,
    check_metadata_size,
    check_policy_name,
    check_vhost_name,
    invalid,
)
from sybline.state_machine.commands import DeletePolicy, DeleteVhost, Policy, PutPolicy, PutVhost, VhostSettings
from sybline.state_machine.declared.arguments import DEFAULT_TYPES, read_max_age_ms
from sybline.state_machine.declared.policy_keys import ALTERNATE, MAX_AGE
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import SEE_POLICIES, Connect
from sybline.state_machine.permissions.topology import policy_change_check
from sybline.state_machine.replies import AnyReply, Reason, Rejected
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.state_machine.vhosts.policies import compile_policy

_POLL_S: Final = 0.02

log = structlog.get_logger(__name__)


class VhostOperations:
    """The operations on virtual hosts and policies that the gRPC API and the management API share."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._api_context = api_context
        self._machine = api_context.machine
        self._gate = gate

    def list_visible(self, call: Call) -> dict[str, int]:
        """Return name -> number for the caller's accessible virtual hosts, sorted by name.

        Call it after a read barrier.
        """
        machine, caller = self._machine(), call.caller
        if not machine.has_session(caller):
            raise rejection_error(Rejected(Reason.UNAUTHENTICATED))
        named = sorted((name, number) for number, name in self._api_context.vhost_names().items())
        return {name: number for name, number in named if not machine.decide(caller, Connect(number, is_call=True))}

    async def put_vhost(self, call: Call, name: str, settings: VhostSettings, max_share: int | None) -> None:
        """Create a virtual host, or replace its settings."""
        check_vhost_name(name, field="name")
        check_metadata_size(
            (settings.description, *settings.tags), what="description with the tags", field="description"
        )
        if settings.default_queue_type not in ("", *DEFAULT_TYPES):
            text = "default_queue_type must be classic or quorum, not {}"
            raise invalid("default_queue_type", text, settings.default_queue_type)
        if max_share is not None and not 1 <= max_share <= 100:
            raise invalid("max_share", "max_share must be a percentage from 1 to 100, not {}", max_share)
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        await self._gate.execute(call, PutVhost(call.caller, self._stored_name(name), settings, max_share))

    async def delete_vhost(self, call: Call, name: str) -> AnyReply:
        """Delete a virtual host with everything in it, if it exists."""
        check_vhost_name(name, field="name")
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        return await self._gate.execute(call, DeleteVhost(call.caller.in_vhost(DEFAULT_VHOST), self._stored_name(name)))

    def _stored_name(self, name: str) -> str:
        return "" if self._api_context.find_vhost(name) == DEFAULT_VHOST else name

    async def list_policies(self, call: Call) -> list[Policy]:
        """Return the policies of the caller's virtual host."""
        return (await self._gate.catch_up_and_authorize(call, SEE_POLICIES)).policies()

    async def put_policy(self, call: Call, policy: Policy) -> None:
        """Create or replace a policy in the caller's virtual host."""
        check_policy_name(policy.name)
        for field, value in (("pattern", policy.pattern), ("definition", policy.definition)):
            if (size := len(value.encode())) > limits.POLICY_BYTES_MAX:
                raise invalid(field, f"{field} of {{}} bytes exceeds the limit of {{}}", size, limits.POLICY_BYTES_MAX)
        await self._gate.authorize_operation(call, policy_change_check(is_operator=policy.is_operator))
        try:
            definition = compile_policy(policy, self._machine().version).definition
            read_max_age_ms(definition.get(MAX_AGE), MAX_AGE)
        except ValueError as error:
            raise invalid("policy", "policy {}: {}", policy.name, TrustedText(" ".join(str(error).split()))) from error
        for key in ("dead-letter-exchange", ALTERNATE):
            if definition.get(key):
                check_exchange_name(definition[key], field="definition", what=key)
        check_binding_key(definition.get("dead-letter-routing-key", ""), field="definition")
        await self._gate.execute(call, PutPolicy(call.caller, policy))
        for warning in unit_warnings(definition):
            log.warning("duration_without_unit", policy=policy.name, text=warning)
        await self._wait_until_policies_applied(call)

    async def delete_policy(self, call: Call, name: str, *, is_operator: bool) -> AnyReply:
        """Delete a policy of the caller's virtual host, if it exists."""
        check_policy_name(name)
        await self._gate.authorize_operation(call, policy_change_check(is_operator=is_operator))
        reply = await self._gate.execute(call, DeletePolicy(call.caller, name, is_operator))
        await self._wait_until_policies_applied(call)
        return reply

    def has_pending_policies(self, call: Call) -> bool:
        """Return whether a policy change has yet to reach some queues of the caller's virtual host."""
        return self._machine().vhost(call.caller.vhost).has_pending_policy_changes

    async def _wait_until_policies_applied(self, call: Call) -> None:
        """Wait until a policy change has reached all queues. It is already committed, so a timeout is not an error."""
        until_s = self._api_context.clock.monotonic_s() + call.wait_s()
        while self._api_context.has_ticks and self.has_pending_policies(call):
            if self._api_context.clock.monotonic_s() >= until_s:
                return
            await asyncio.sleep(_POLL_S)
