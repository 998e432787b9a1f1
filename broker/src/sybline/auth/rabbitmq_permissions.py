"""Reads the stored roles that release 0.4.0 generated from a RabbitMQ user's permission regexes (ADR-0026).

RabbitMQ has one regex each for `configure`, `write` and `read`, and calls the default exchange `amq.default`. Such a
role's allow list has `QUEUE` entries for the default exchange, and `EXCHANGE/ROUTING_KEY` entries for other exchanges.
"""

from collections.abc import Collection, Iterable
from typing import Final

from sybline.auth.rabbitmq_expressions import NameSet, regex_to_name_set
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.accounts.expressions import matches
from sybline.state_machine.accounts.grants import Grants
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.commands import Expressions, Permission
from sybline.state_machine.permissions.actions import ANY, Action

SHARED_ROLE_PREFIX: Final = "rabbitmq-"


def might_contain_topic_permissions(
    permissions: tuple[Permission, ...], expressions: Expressions, exchanges: Iterable[str], known: Collection[str]
) -> bool:
    """Guess whether a role imported from RabbitMQ encodes topic permissions for an exchange outside `known`.

    The import does not keep the original topic permissions. The signs are: a grant for specific routing keys, explicit
    names where the regex matches everything, or no grant for a topic exchange that the regex matches.
    """
    grants = Grants(Role("", "", permissions).rules)
    (write, is_exact), (read, _) = regex_to_name_set(expressions.write), regex_to_name_set(expressions.read)
    sides = [(Action.SUBMIT_MESSAGE, expressions.write, write)]
    if not (is_exact and write <= NameSet(frozenset({"", BY_QUEUE_NAME}))):  # Otherwise it can bind nothing.
        sides.append((Action.ADD_ROUTING_KEY, expressions.read, write & read))
    unknown = [name for name in exchanges if name not in known]
    for action, expression, names in sides:
        allowed = [entity for each in permissions if each.action == action for entity in each.allow]
        keys = (entity.partition("/") for entity in allowed)
        matched = (name for name in unknown if _may_match(expression, name))
        if (
            any(slash and key != ANY and exchange not in known for exchange, slash, key in keys)
            or (names.covers_prefix("") and ANY not in allowed and not known)
            or any(action not in grants or not grants[action].allows_any_with_prefix(f"{name}/") for name in matched)
        ):
            return True
    return False


def _may_match(expression: str, name: str) -> bool:
    try:
        return matches(expression, name)
    except ValueError:  # An import stored any expression.
        return True
