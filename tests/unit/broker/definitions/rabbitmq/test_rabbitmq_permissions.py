"""The permissions of imported users, also of those that have a stored role from an import."""

import itertools
import json
import random
from dataclasses import replace

import pytest

from sybline.auth.rabbitmq_expressions import NameSet, compile_expression, regex_to_name_set
from sybline.definitions.dry_run import dry_run_changes
from sybline.definitions.file import parse_text
from sybline.definitions.rules import check_rules
from sybline.definitions.users import plan_user
from tests.support.rabbitmq_exports import EMPTY, imported

SEED = 36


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
    rights = {"GetMessages": {"allow": ["*"]}, "SubmitMessage": {"allow": ["events/a*"]}}
    current = replace(
        EMPTY,
        users={"u": {"roles": ["rabbitmq.u"], "tags": ["policymaker"]}},
        roles={"rabbitmq.u": rights},
        expressions={"rabbitmq.u": dict.fromkeys(("configure", "write", "read"), ".*")},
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
