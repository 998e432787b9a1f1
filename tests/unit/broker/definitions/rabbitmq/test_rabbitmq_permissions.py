"""In state version 4, an imported user gets a role that allows no more than RabbitMQ, and a note if it is less."""

import itertools
import json
import random
import re
from dataclasses import replace
from typing import Any

import pytest

from sybline.auth.rabbitmq_expressions import NameSet, compile_expression, regex_to_name_set
from sybline.definitions.dry_run import dry_run_changes
from sybline.definitions.file import parse_text
from sybline.definitions.rules import check_rules
from sybline.definitions.users import plan_user
from sybline.state_machine.accounts.grants import Grants
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.commands import Permission
from tests.support.rabbitmq_exports import EMPTY, imported

QUEUES = ("shop.q", "orders", "events/x", "a*", "ab")
EXCHANGES = ("shop.x", "events", "hidden")
SEED = 36


def convert(configure: str, write: str, read: str, **sections: Any) -> tuple[dict[str, Any], str]:
    wanted, reasons = imported(
        {
            "queues": [{"name": name} for name in QUEUES],
            "exchanges": [{"name": name, "type": "topic"} for name in EXCHANGES],
            "users": [{"name": "u", "password": "given"}],
            "permissions": [{"user": "u", "configure": configure, "write": write, "read": read}],
            **sections,
        },
        replace(EMPTY, state_version=4),
    )
    return wanted.roles.get("rabbitmq.u", {}), reasons.get("user u", "")


@pytest.mark.parametrize(
    ("expression", "names", "prefixes"),
    [
        (".*", [], [""]),
        ("^.*$", [], [""]),
        ("", [""], []),
        ("^orders$", ["orders"], []),
        (r"^shop\.", [], ["shop."]),
        ("^shop.*", [], ["shop"]),
        (r"^(amq\.gen.*|amq\.default)$", ["amq.default"], ["amq.gen"]),
        ("^(?:a|b)[-_]c?$|^d", None, None),
        ("^(?:a|b)[_-]c?$|^d", ["a-", "a_", "b-", "b_", "a-c", "a_c", "b-c", "b_c"], ["d"]),
        ("orders", None, None),
        ("^a.b$", None, None),
        ("^(?!secret)", None, None),
        (r"^a\d", None, None),
    ],
)
def test_only_regexes_of_literal_names_and_prefixes_translate_exactly(
    expression: str, names: list[str] | None, prefixes: list[str]
) -> None:
    found, is_exact = regex_to_name_set(expression)
    assert (found if is_exact else None) == (None if names is None else NameSet(frozenset(names), frozenset(prefixes)))


@pytest.mark.slow
def test_translated_permission_never_matches_more_than_its_regex() -> None:
    print(f"seed {SEED}")
    chance = random.Random(SEED)
    parts = [
        "a",
        "b",
        "é",
        ".",
        r"\.",
        ".*",
        "^",
        "^",
        "$",
        "|",
        "(",
        ")",
        "(?:",
        "?",
        "*",
        "+",
        "[ab]",
        "[^a]",
        "[a-c]",
    ]
    names = ["".join(each) for size in range(4) for each in itertools.product("ab.é", repeat=size)]
    exact = 0
    for _ in range(8_000):
        expression = "".join(chance.choices(parts, k=chance.randint(1, 6)))
        if pattern := compile_expression(expression):
            found, is_exact = regex_to_name_set(expression)
            allowed = {name for name in names if name in found}
            matching = {name for name in names if pattern.search(name.encode())}
            assert allowed == matching if is_exact else allowed <= matching, expression
            exact += is_exact
    assert exact > 200


@pytest.mark.slow
def test_converted_role_never_grants_more_than_the_rabbitmq_permissions() -> None:
    expressions = ("", ".*", r"^shop\.", r"^(amq\.default|events)$", "^ev|^ord", r"^a\*$", "s$", "^events/")
    exchanges = [{"name": name, "type": "topic", "internal": name == "hidden"} for name in EXCHANGES]
    topic = {"user": "u", "exchange": "events", "write": r"^ok\.", "read": "^ok$"}
    granted = 0
    for *texts, topics in itertools.product(expressions[:3], expressions, expressions, ([], [topic])):
        rights, _ = convert(*texts, exchanges=exchanges, topic_permissions=topics)
        permissions = (
            Permission(key, tuple(each["allow"]), tuple(each.get("deny", ()))) for key, each in rights.items()
        )
        grants = Grants(Role("r", "", tuple(permissions)).rules)
        configure, write, read = (re.compile(text or "^$").search for text in texts)
        bounds: dict[tuple[str, str], object] = {}
        for queue in (*QUEUES, "shop.later", "later"):
            bounds["GetMessages", queue] = read(queue)
            bounds["DeleteQueue", queue] = configure(queue)
            bounds["CreateQueue", queue] = configure(queue) and write(queue) and read(queue)
            bounds["SubmitMessage", queue] = write("amq.default")
            bounds["AddRoutingKey", queue] = write(queue) and read(queue)
        for exchange, key in itertools.product((*EXCHANGES, "shop.later", "amq.topic"), ("ok", "ok.1", "no")):
            is_free = exchange != "events" or not topics
            may_write = write(exchange) and exchange != "hidden"
            bounds["SubmitMessage", f"{exchange}/{key}"] = may_write and (is_free or key == "ok.1")
            bounds["AddRoutingKey", f"{exchange}/{key}"] = read(exchange) and (is_free or key == "ok")
        for (action, entity), bound in bounds.items():
            if action in grants and grants[action].permits(entity, with_patterns=True):
                granted += 1
                assert bound, (texts, topics, action, entity)
    assert granted > 3_000


def test_full_permissions_cover_queues_and_exchanges_but_not_user_administration() -> None:
    rights, reasons = convert(".*", ".*", ".*")
    assert (reasons, {str(each) for each in rights.values()}) == ("", {"{'allow': ['*']}"})
    assert {"CreateQueue", "SubmitMessage", "GetMessages", "AddRoutingKey"} <= rights.keys()
    assert not [action for action in rights if re.search("User|Role|Account|Manage", action)]


def test_prefix_regex_becomes_a_wildcard_permission() -> None:
    rights, reasons = convert(r"^shop\.", r"^shop\.", r"^shop\.")
    assert rights["GetMessages"] == rights["CreateQueue"] == rights["AddRoutingKey"] == {"allow": ["shop.*"]}
    assert rights["SubmitMessage"] == {"allow": ["shop.x/*"]}, "it may not use the default exchange"
    assert "but not later ones" in reasons


def test_complex_regex_allows_only_the_imported_names_that_it_matches() -> None:
    rights, reasons = convert("", "", r"^\w+s$")
    assert rights["GetMessages"] == {"allow": ["events", "orders"]}
    assert "may miss later queues" in reasons


@pytest.mark.parametrize(("keys", "allowed"), [(r"^eu\.", {"allow": ["events/eu.*"]}), ("^{username}-.*", None)])
def test_a_topic_permission_narrows_the_routing_keys(keys: str, allowed: object) -> None:
    topic = {"user": "u", "exchange": "events", "write": keys, "read": ".*"}
    rights, reasons = convert("", "^events$", "", topic_permissions=[topic])
    assert (rights.get("SubmitMessage"), "topic permission" in reasons) == (allowed, allowed is None)


def test_an_existing_user_keeps_its_roles_and_an_administrator_is_not_modified() -> None:
    current = replace(EMPTY, users={"root": {"roles": ["ROOT"]}, "ann": {"roles": ["DENY", "clerk"]}})
    permissions = [{"user": name, "configure": "", "write": "", "read": ".*"} for name in ("root", "ann", "a b")]
    wanted, reasons = imported({"permissions": permissions}, current)
    assert wanted.users == {
        "ann": {"roles": ["DENY", "clerk"], "permissions": {"configure": "", "write": "", "read": ".*"}}
    }
    assert "ROOT" in reasons["user root"]
    assert "printable ASCII" in reasons["user a b"]


def test_reimport_replaces_a_generated_role_with_regex_permissions_unless_topic_permissions_would_be_lost() -> None:
    export = {
        "users": [{"name": "u", "password": "given", "tags": ["policymaker"]}],
        "exchanges": [{"name": "events", "type": "topic"}],
        "permissions": [{"user": "u", "configure": ".*", "write": ".*", "read": ".*"}],
        "topic_permissions": [{"user": "u", "exchange": "events", "write": "^a", "read": "^a"}],
    }
    old, _ = imported(export, replace(EMPTY, state_version=4))
    current = replace(
        EMPTY,
        users=old.users,
        roles=old.roles,
        expressions=old.expressions,
        inactive_tags={"u": frozenset({"policymaker"})},
    )
    changes = plan_user("u", current.users["u"], imported(export, current)[0].users["u"])
    methods = [each.method.removeprefix("Accounts.") for each in changes]
    assert methods == ["SetUserTags", "SetTopicPermissions", "SetPermissions", "UnassignRole"]
    wanted, reasons = imported(export | {"topic_permissions": []}, current)
    assert ("permissions" in wanted.users["u"], "that the file lacks" in reasons["user u"]) == (False, True)


def test_unsupported_permission_regex_allows_nothing_and_is_reported() -> None:
    wanted, reasons = imported({"permissions": [{"user": "u", "configure": "a", "write": r"(a)\1", "read": ""}]})
    assert wanted.users["u"]["permissions"] == {"configure": "a", "write": "(?!)", "read": ""}
    assert r"its write expression (a)\1 allows nothing" in reasons["user u"]


async def test_stored_policy_with_a_now_invalid_regex_does_not_block_user_creation() -> None:
    policies = {"p": {"pattern": "^q**$", "definition": {"max-length": 1}}}
    current = replace(EMPTY, users={"root": {"roles": ["ROOT"]}}, policies=policies)
    check_rules("file", current)
    await dry_run_changes(current, list(plan_user("u", None, {"password": "given"})), caller=None)


def test_applying_an_export_does_not_activate_inactive_user_tags() -> None:
    has = {"roles": [], "tags": ["administrator", "monitoring"]}
    current = replace(EMPTY, users={"u": has}, inactive_tags={"u": frozenset({"administrator"})})
    exported = parse_text("export", json.dumps(current.as_content()).encode(), str.encode).users["u"]
    assert [*plan_user("u", has, exported)] == []
    assert [each.request.tags for each in plan_user("u", {"roles": []}, exported)] == [["monitoring"]]
    assert [*plan_user("u", {"roles": [], "tags": ["monitoring"]}, exported)] == []
