"""Role documents: syntax (wire contract §9) and error texts (§6)."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline import limits
from sybline.auth.role_documents import (
    BadRoleDocument,
    RoleDocument,
    parse_role_document,
    show_permission,
    write_role_document,
)
from sybline.service.errors import format_error_text
from sybline.state_machine.commands import Permission
from sybline.state_machine.permissions.actions import ADMIN_ACTIONS, Action


def document(actions: object, *, role: object = "narrow") -> str:
    return json.dumps({"role": role, "actions": actions})


def refusal(raw: str) -> str:
    with pytest.raises(BadRoleDocument) as refused:
        parse_role_document(raw)
    return format_error_text(refused.value.template, *refused.value.values)


def test_queue_scoped_action_takes_a_list_of_allow_and_deny_entries() -> None:
    parsed = parse_role_document(document({"GetMessages": "deny:q1,allow:*", "Ack": "allow:q2"}))
    assert parsed == RoleDocument(
        "narrow", (Permission("GetMessages", ("*",), ("q1",)), Permission("Ack", ("q2",), ()))
    )


def test_plain_allow_or_deny_of_an_admin_action_applies_to_all_resources() -> None:
    parsed = parse_role_document(document({"CreateQueue": "allow", "DeleteUser": "deny"}))
    assert parsed.permissions == (Permission("CreateQueue", ("*",), ()), Permission("DeleteUser", (), ("*",)))


def test_allow_and_deny_entries_are_trimmed_and_split_at_the_first_colon() -> None:
    parsed = parse_role_document(document({"SubmitMessage": " allow:a:b/c , deny: d ,allow:a:b/c"}))
    assert parsed.permissions == (Permission("SubmitMessage", ("a:b/c",), ("d",)),)


def test_unknown_top_level_keys_are_ignored() -> None:
    raw = '{"role": "ab", "note": [1, {"x": null}], "actions": {"Ack": "allow:q"}}'
    assert parse_role_document(raw).name == "ab"


def test_entries_of_a_duplicate_action_are_merged() -> None:
    """The original Sybline's README has such a document. A deny overrides an allow in any order."""
    raw = (
        '{"role": "ab", "actions": {"CreateRole": "allow", "Ack": "allow:q1,deny:q2", "CreateRole": "allow", '
        '"Ack": "allow:q2,allow:q3"}, "role": "ab", "actions": {"DeleteRole": "deny", "DeleteRole": "allow"}}'
    )
    parsed = parse_role_document(raw)
    create, ack = Permission("CreateRole", ("*",), ()), Permission("Ack", ("q1", "q2", "q3"), ("q2",))
    delete = Permission("DeleteRole", (), ("*",))
    assert parsed == RoleDocument("ab", (create, ack, delete), merged=(create, ack, delete))
    assert show_permission(ack) == "deny:q2,allow:q1,allow:q2,allow:q3"


def test_byte_order_mark_is_ignored() -> None:
    raw = document({"Ack": "allow:q"})
    assert parse_role_document("\ufeff" + raw) == parse_role_document(raw)


@pytest.mark.parametrize("entity", ["secret.*", "c#*", "orders-*", "a:b/*", "s*"])
def test_trailing_asterisk_is_parsed_as_a_wildcard_pattern(entity: str) -> None:
    parsed = parse_role_document(document({"SubmitMessage": f"allow:*,deny:{entity}"}))
    assert parsed.permissions == (Permission("SubmitMessage", ("*",), (entity,)),)
    assert parsed.has_patterns


@pytest.mark.parametrize("entity", ["*", "c#", "a+b", "why?", "a.b>c", "price$", "a[1]", "(x)"])
def test_resource_names_with_special_characters_are_not_parsed_as_prefix_patterns(entity: str) -> None:
    parsed = parse_role_document(document({"SubmitMessage": f"deny:{entity}"}))
    assert parsed.permissions == (Permission("SubmitMessage", (), (entity,)),)
    assert not parsed.has_patterns


@pytest.mark.parametrize(
    "entity",
    [
        "*.secret",
        "a*b",
        "**",
        "secret.#",
        "#",
        "secret.>",
        "secret/+/x",
        "^secret",
        r"secret\..*",
        "secret-.*",
        ".*",
        "s?*",
    ],
)
@pytest.mark.parametrize("verdict", ["allow", "deny"])
def test_unsupported_pattern_is_rejected(entity: str, verdict: str) -> None:
    told = refusal(document({"SubmitMessage": f"{verdict}:{entity}"}))
    assert told.startswith("invalid entity: ")
    assert told.endswith("is not a supported pattern; write a name, or a prefix followed by '*'")


def test_every_action_is_accepted() -> None:
    actions = {action.value: "allow" if action in ADMIN_ACTIONS else "allow:*" for action in Action}
    parsed = parse_role_document(document(actions))
    assert [permission.action for permission in parsed.permissions] == list(actions)
    assert all(permission.allow == ("*",) for permission in parsed.permissions)


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        ('{"actions": {"Ack": "allow:q"}}', "missing role name"),
        (document({"Ack": "allow:q"}, role=7), "missing role name"),
        (document({"Ack": "allow:q"}, role=None), "missing role name"),
        (document({"Ack": "allow:q"}, role=""), "role name must have length >1"),
        (document({"Ack": "allow:q"}, role="r"), "role name must have length >1"),
        ('{"role": "narrow"}', "missing actions"),
        (document("Ack"), "invalid actions"),
        (document([]), "invalid actions"),
        (document(None), "invalid actions"),
        (document({}), "no actions provided under actions"),
        (document({"Ack": True}), "invalid permission"),
        (document({"CreateQueue": None}), "invalid permission"),
        (document({"Fly": "allow"}), "invalid field found: 'Fly'"),
        (document({"ack": "allow:q"}), "invalid field found: 'ack'"),
        (document({"Nack": "allow:q"}), "invalid field found: 'Nack'"),
        (document({"Ack": ""}), "invalid number of parts"),
        (document({"Ack": "allow"}), "invalid number of parts"),
        (document({"Ack": "allow:q,"}), "invalid number of parts"),
        (document({"Ack": "allow:"}), "invalid entity length"),
        (document({"Ack": "allow: "}), "invalid entity length"),
        (document({"Ack": "allow:" + "q" * 256}), "invalid entity length"),
        (document({"Ack": "allow:a\tb"}), "invalid entity: 'a\\x09b' must not"),
        (
            '{"role": "narrow", "role": "wide", "actions": {}}',
            "role name is given twice: 'narrow' and 'wide'",
        ),
        (document({"Ack": "permit:q"}), "action can only be: deny or allow"),
        (document({"Ack": "Allow:q"}), "action can only be: deny or allow"),
        (document({"CreateQueue": "yes"}), "action can only be: deny or allow"),
        (document({"CreateQueue": "allow "}), "action can only be: deny or allow"),
        (document({"CreateUser": "allow:q"}), "action can only be: deny or allow"),
    ],
)
def test_invalid_document_gets_the_legacy_error_text(raw: str, text: str) -> None:
    assert refusal(raw).startswith(text)


@pytest.mark.parametrize(
    "raw",
    [
        "",
        "ROOT",
        "[]",
        '"role"',
        "7",
        "null",
        "{",
        '{"role": "narrow",}',
        "{'role': 'narrow'}",
        '{"role": "narrow"} {}',
        '{"role": "narrow", "x": NaN}',
        '{"role": "narrow", "x": -Infinity}',
        '{"role": "narrow", "x": ' + "9" * 5000 + "}",
        '{"role": "nar\\ud800row", "actions": {"Ack": "allow:q"}}',
        '{"role": "narrow", "actions": {"Ack": "allow:\\udfff"}}',
        "[" * limits.ROLE_DOCUMENT_BYTES_MAX,
        '{"a":' * (limits.ROLE_DOCUMENT_BYTES_MAX // 5),
    ],
)
def test_invalid_json_is_rejected(raw: str) -> None:
    assert refusal(raw).startswith("role is not valid JSON: ")


def test_json_error_reports_its_position() -> None:
    assert refusal('{"role":\n"narrow" x}').endswith("cannot be read at line 2 column 10; expecting ',' delimiter")
    assert refusal('{"role":\u00a0"narrow"}').endswith(
        "column 9; there is a no-break space where JSON allows only a plain space"
    )


@pytest.mark.parametrize("role", ["r" * 256, "a\nb", " ab", "ab "])
def test_role_name_length_and_characters_are_restricted(role: str) -> None:
    assert refusal(document({"Ack": "allow:q"}, role=role)).startswith("role name ")


def test_role_errors_never_echo_a_phrase_that_legacy_clients_match_on() -> None:
    reserved = "no valid auth token provided"
    assert reserved not in refusal(document({reserved: "allow"}))
    assert reserved not in refusal(document({"CreateQueue": reserved}))


_json = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=10,
)
_values = st.text() | st.sampled_from(["allow", "deny", "allow:*", "deny:q,allow:*", "allow:a:b"])
_documents = st.fixed_dictionaries(
    {},
    optional={
        "role": st.text() | _json,
        "actions": st.dictionaries(st.sampled_from(list(Action)) | st.text(), _values) | _json,
        "more": _json,
    },
).map(json.dumps)


@pytest.mark.slow
@given(raw=st.text() | _json.map(json.dumps) | _documents)
def test_arbitrary_input_is_parsed_or_rejected_cleanly(raw: str) -> None:
    try:
        parsed = parse_role_document(raw)
    except BadRoleDocument as error:
        format_error_text(error.template, *error.values)
        return
    assert len(parsed.name) > 1
    assert parsed.permissions
    for permission in parsed.permissions:
        assert permission.allow or permission.deny
        for entity in (*permission.allow, *permission.deny):
            assert 1 <= len(entity.encode()) <= limits.QUEUE_NAME_BYTES_MAX
            assert "," not in entity


def test_array_form_of_a_permission_allows_commas_in_names() -> None:
    document = parse_role_document('{"role": "rr", "actions": {"Ack": ["allow:Type, Assembly*", "deny:a,b"]}}')
    assert document.permissions == (Permission("Ack", ("Type, Assembly*",), ("a,b",)),)
    assert parse_role_document(write_role_document("rr", document.permissions)) == document


def test_escape_sequences_in_a_string_entry_are_literal() -> None:
    raw = json.dumps({"role": "rr", "actions": {"Ack": 'allow:a\\,deny:"b,deny:c%2C"'}})
    assert parse_role_document(raw).permissions == (Permission("Ack", ("a\\",), ('"b', 'c%2C"')),)


@pytest.mark.parametrize("entity", ["a,deny:b", "a, allow :*"])
def test_name_that_looks_like_two_comma_separated_entries_is_rejected(entity: str) -> None:
    with pytest.raises(BadRoleDocument, match="second entry"):
        parse_role_document(write_role_document("rr", [Permission("Ack", (entity,), ())]))
