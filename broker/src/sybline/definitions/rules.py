"""Validates the names, permissions and password hashes in definitions as the API does.

A member calls this before it starts with a definitions file, and the operator before it rolls out such a file.
"""

from sybline import limits
from sybline.auth.password_hash_text import BadPasswordHash, read_password_hash
from sybline.auth.role_documents import BadRoleDocument, parse_role_document, write_role_document
from sybline.definitions.model import (
    POLICY_SECTIONS,
    Definition,
    Definitions,
    InvalidDefinitions,
    describe_object,
    list_identities,
    policy_definition_json,
    queue_request_from_entry,
)
from sybline.service.errors import CallError, format_error_text
from sybline.service.validation import (
    check_binding_key,
    check_dead_letter_target,
    check_exchange_name,
    check_identities,
    check_metadata_size,
    check_new_exchange_name,
    check_policy_name,
    check_queue_name,
    check_role_document,
    check_routing_key,
    check_user_name,
    check_vhost_name,
    translate_permission_regex_errors,
)
from sybline.state_machine.accounts.expressions import check_permission_regexes, check_topic_regexes
from sybline.state_machine.commands import Expressions, Permission, TopicExpressions
from sybline.state_machine.declared.policy_keys import read_definition
from sybline.state_machine.patterns.matcher import compile_pattern
from sybline.state_machine.patterns.version4 import is_valid_only_in_version_4


def check_rules(where: str, wanted: Definitions) -> None:
    """Validate the names, policies, permissions and password hashes in definitions, without a cluster.

    Raises:
        InvalidDefinitions: no cluster would accept them. The message begins with `where`.
    """
    try:
        _check_sections(wanted)
        for name in wanted.vhosts:
            check_vhost_name(name, field="name")
    except CallError as error:
        raise InvalidDefinitions(f"{where}: {error.text}") from error
    except BadRoleDocument as error:
        raise InvalidDefinitions(f"{where}: {format_error_text(error.template, *error.values)}") from error
    except (BadPasswordHash, InvalidDefinitions) as error:
        raise InvalidDefinitions(f"{where}: {error}") from error
    for name, vhost in wanted.vhosts.items():
        check_rules(f"{where}: vhost {name}", vhost)


def _check_policy(section: str, name: str, policy: Definition) -> None:
    check_policy_name(name)
    named, definition = describe_object(section, name), policy_definition_json(policy)
    if max(len(definition.encode()), len(policy["pattern"].encode())) > limits.POLICY_BYTES_MAX:
        raise InvalidDefinitions(
            f"{named}: its pattern and its definition must each be at most {limits.POLICY_BYTES_MAX} bytes"
        )
    try:
        read_definition(definition, is_operator=section == "operator_policies")
    except ValueError as error:
        raise InvalidDefinitions(f"{named}: {error}") from error
    try:
        if not is_valid_only_in_version_4(policy["pattern"]):  # A member must still start with the file that it had.
            compile_pattern(policy["pattern"])
    except ValueError as error:
        raise InvalidDefinitions(f"{named}: the pattern is not a valid regular expression: {error}") from error


def _check_exchange(name: str, exchange: Definition) -> None:
    check_new_exchange_name(name, field="name")
    if exchange.get("alternate"):
        check_exchange_name(exchange["alternate"], field="alternate")
    for binding in exchange.get("bindings", ()):
        check_binding_key(binding.get("routing_key", ""), field="routing_key")
        if "queue" in binding:
            check_queue_name(binding["queue"])
        else:
            check_exchange_name(binding["exchange"], field="exchange")


def _check_permissions(name: str, user: Definition) -> None:
    with translate_permission_regex_errors(name):
        if "permissions" in user:
            check_permission_regexes(Expressions(**user["permissions"]))
        for exchange, topic in user.get("topic_permissions", {}).items():
            check_binding_key(exchange, field="exchange")
            check_topic_regexes(TopicExpressions(**topic, vhost_name="vhost"), name)


def _check_sections(wanted: Definitions) -> None:
    notes = (wanted.options.get("description", ""), *wanted.options.get("tags", ()))
    check_metadata_size(notes, what="description with the tags", field="description")
    for section in POLICY_SECTIONS:
        for name, policy in getattr(wanted, section).items():
            _check_policy(section, name, policy)
    for name, queue in wanted.queues.items():
        check_queue_name(name, dead_letter=bool(queue.get("dead_letters")))
        for key in queue.get("routing_keys") or ():
            check_routing_key(key)
        check_dead_letter_target(queue.get("dead_letter_exchange"), queue.get("dead_letter_routing_key"))
        named = queue_request_from_entry(queue).read_arguments()
        check_dead_letter_target(named.dead_letter_exchange, named.dead_letter_routing_key)
    for name, exchange in wanted.exchanges.items():
        _check_exchange(name, exchange)
    for name, rights in wanted.roles.items():
        permissions = [
            Permission(action, tuple(right.get("allow") or ()), tuple(right.get("deny") or ()))
            for action, right in rights.items()
        ]
        document = write_role_document(name, permissions)
        check_role_document(document)
        parse_role_document(document)
    for name, user in wanted.users.items():
        check_user_name(name)
        check_metadata_size(user.get("tags", ()), what="tags", field="tags")
        check_identities(list_identities(user))
        _check_permissions(name, user)
        if user.get("password_hash"):
            read_password_hash(user["password_hash"])
