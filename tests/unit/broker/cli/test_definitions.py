"""`sybline definitions`: export, diff and apply."""

import asyncio
import io
import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from sybline.auth.password_hash_text import write_password_hash
from sybline.auth.passwords import DIGEST_BYTES, PEPPER_CHECK_BYTES, SALT_BYTES
from sybline.cli.main import main
from sybline.cli.member_client import MemberClient
from sybline.state_machine import versions
from sybline.state_machine.commands import ConfigureQueue, PasswordHash
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.client import logged_in

pytestmark = pytest.mark.slow

OTHER_PEPPER = write_password_hash(
    PasswordHash("scrypt", bytes(SALT_BYTES), 2, 1, 1, bytes(DIGEST_BYTES), bytes(PEPPER_CHECK_BYTES))
)
FILE = """
queues:
  orders: {messages: 500, deliveries: 3, dead_letters: true, producers: [shop], routing_keys: [orders, all]}
  returns:
roles:
  clerk: {GetMessages: {allow: ["orders*"], deny: [orders-secret]}}
users:
  shop: {roles: [PRODUCER, clerk], password_file: shop.txt}
settings: {queues.lease_s: 60, queues.bytes: 1GiB}
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "shop.txt").write_text("secret\n")
    (tmp_path / "cluster.yaml").write_text(FILE)
    return tmp_path / "cluster.yaml"


async def test_applying_a_file_is_idempotent(api: Api, typed: Typed, file: Path) -> None:
    status, planned = await typed(f"definitions diff {file}")
    assert (status, "create queue orders" in planned) == (1, True)
    assert await typed(f"definitions apply {file}") == (0, planned)
    await (await logged_in(api.address, "shop", "secret")).close()
    (file.parent / "shop.txt").write_text("another")
    for command in ("diff", "apply"):
        status, said = await typed(f"definitions {command} {file}")
        assert (status, said.splitlines()[0]) == (0, "nothing to change")
        assert "not compared: the passwords of shop" in said
    exported = yaml.safe_load((await typed("definitions export"))[1])
    assert exported["queues"]["orders"] == {
        "max_messages": 500,
        "max_attempts": 3,
        "dead_letters": True,
        "producers": ["shop"],
        "routing_keys": ["all", "orders"],
        "max_bytes": 1 << 30,
        "defaults": {"max_bytes": 1 << 30},
    }
    assert exported["roles"] == yaml.safe_load(FILE)["roles"]
    assert exported["queues"]["returns"]["max_bytes"] == 1 << 30, "as the settings say"
    assert (exported["settings"]["queues.lease_s"], exported["settings"]["queues.max_bytes"]) == (60, 1 << 30)
    file.write_text(yaml.safe_dump(exported))
    assert await typed(f"definitions diff {file}") == (0, "nothing to change")


async def test_users_keep_their_passwords_with_an_export_that_has_their_hashes(
    api: Api, typed: Typed, file: Path
) -> None:
    await typed(f"definitions apply {file}")
    assert "hash" not in (await typed("definitions export"))[1]
    file.write_text((await typed("definitions export --password-hashes"))[1])
    await typed("users delete shop --yes")
    status, changes = await typed(f"definitions apply {file}")
    assert (status, "create user shop" in changes) == (0, True)
    await (await logged_in(api.address, "shop", "secret")).close()
    assert await typed(f"definitions apply {file}") == (0, "nothing to change")


async def test_reordered_or_duplicate_list_entries_produce_no_change(typed: Typed, file: Path) -> None:
    file.write_text("""
queues: {orders: {routing_keys: [b, a, a], consumers: ["role:clerk", "role:clerk"]}}
roles: {clerk: {GetMessages: {allow: [b, a, a]}, Ack: {allow: , deny: [x]}}}
""")
    assert (await typed(f"definitions apply {file}"))[0] == 0
    assert await typed(f"definitions apply {file}") == (0, "nothing to change")


async def test_apply_changes_only_what_differs_and_deletions_are_opt_in(typed: Typed, file: Path) -> None:
    await typed(f"definitions apply {file}")
    file.write_text(
        FILE.replace("messages: 500", "messages: 600")
        .replace("[PRODUCER, clerk]", "[clerk]")
        .replace("  returns:\n", "")
        .replace("queues.lease_s: 60, ", "")
        .replace(", password_file: shop.txt", "")
    )
    changes = "take the role PRODUCER from user shop\nlimits of queue orders (max_messages: 500 -> 600)"
    assert await typed(f"definitions diff {file}") == (1, changes)
    assert await typed(f"definitions apply {file} --delete --yes") == (
        0,
        f"{changes}\ndelete queue returns\nreset queues.lease_s, so that the members' configuration applies",
    )


@pytest.mark.parametrize(
    ("more", "text"),
    [
        (
            f"users: {{new: {{password_hash: '{OTHER_PEPPER}'}}}}",
            "create user new with the roles none: the password hash",
        ),
        (
            "users: {shop: {roles: [PRODUCER, waiter]}}",
            "give user shop the role waiter: role with name 'waiter' does not",
        ),
        ("users: {sybline: {roles: [ADMIN]}}", "take the role ROOT from user sybline: at least one user must keep"),
        ("queues: {new: {}, other: {routing_keys: ['']}}", "create queue other: routingKey"),
        ('queues: {"a\\tb": {}}', "queue name must not contain control characters"),
        ("queues: {new: {consumers: [nobody]}}", "access list of queue new: no user has the name 'nobody'"),
    ],
)
async def test_partly_invalid_definitions_file_changes_nothing(typed: Typed, file: Path, more: str, text: str) -> None:
    await typed(f"definitions apply {file}")
    before = await typed("definitions export")
    file.write_text("settings: {queues.lease_s: 90}\nroles: {another: {Ack: {allow: ['*']}}}\n" + more)
    for command in ("diff", "apply"):
        status, said = await typed(f"definitions {command} {file}")
        assert (status, text in said, said.endswith("; nothing was changed")) == (2, True, True), said
    assert await typed("definitions export") == before


async def test_file_with_a_change_unsupported_by_some_members_changes_nothing(
    api: Api, typed: Typed, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await typed("queues create orders")
    file.write_text("{users: {shop: {password_file: shop.txt}}, queues: {orders: {messages: 5}}}")
    state = api.log.machine._state
    state.version = versions.FLOOR  # as while the members of a cluster are upgraded
    monkeypatch.setattr(
        versions,
        "required_state_version",
        lambda command: versions.KNOWN if isinstance(command, ConfigureQueue) else versions.FLOOR,
    )
    status, said = await typed(f"definitions apply {file}")
    assert (status, api.log.machine.credential("shop")) == (2, None)
    assert "limits of queue orders: this call needs all members to be upgraded" in said
    assert "`sybline members list` shows which members" in said
    state.version = versions.KNOWN
    assert (await typed(f"definitions apply {file}"))[0] == 0


async def test_a_user_without_all_permissions_for_a_file_changes_nothing_but_may_diff(
    api: Api, typed: Typed, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await typed("roles put clerk --allow ListAccounts --allow CreateRole")
    await api.add_user("ann", "clerk")
    monkeypatch.setenv("SYB_PASSWORD", "ann")
    file.write_text("roles: {another: {Ack: {allow: ['*']}}}\nqueues: {new: {}}")
    for command, status in (("diff", 1), ("apply", 2)):
        line = ["definitions", command, str(file), "--server", api.address, "--user", "ann"]
        assert await asyncio.to_thread(main, line) == status
    assert "another" not in api.log.machine.role_names()


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("queues: {q: {size: 5}}", "queues: q: 'size' is unknown; known are routing_keys, max_messages"),
        ("queues: {q: {messages: many}}", "queues: q: messages: 'many' is not a whole number"),
        ("queues: {q: {messages: -5}}", "queues: q: messages: -5 is not allowed; allowed: 1 to 4294967295"),
        ("queues: {q: {messages: 0}}", "queues: q: max_messages must be at least 1"),
        ("queues:\n  q:\n    bytes: 12:30", "line 3: queues: q: bytes: '12:30' is not a whole number"),
        ("queues: {q: {bytes: '5.5'}}", "'5.5' is not a whole number, or a size such as 10GiB"),
        (
            '{"roles": {"r": {"Ack":\n{"allow": [null]}}}}',
            "line 2: roles: r: Ack: allow: must be text; put it in quotes",
        ),
        ("roles:\n r:\n  Ack:\n   deny: [a]\n   deny: [b]", "line 4: the key 'deny' is given twice, again in line 5"),
        (
            "queues: {q: {dead_letters: true}, q-dlq: {deliveries: 3}}",
            "q-dlq is a dead-letter queue, which cannot have",
        ),
        ("users: {shop: {roles: [DENY], disabled: no}}", "`disabled: false` contradicts the role DENY"),
        ("roles: {clerk: {Ack: {deny: ['a,allow:*']}}}", "contains a second entry; give each name separately"),
        ("queue: {}", "'queue' is unknown; known are queues, exchanges, policies"),
        ("settings: {queues.lease_s: 0}", "settings: queues.lease_s: '0' is not allowed; allowed: seconds from 0.1 to"),
        ("settings: {log.level: info}", "settings: 'log.level' is unknown; known are queues.bytes, queues.deliveries"),
        ("[1]", "must be a mapping"),
        ("a: b: c", "line 1, column 5: not valid YAML"),
        ("queues:\n\ta: {}", "indent with spaces, not tabs"),
        ("queues:\n  a:\n    messages\u00a0: 5", r"'messages\xa0' is unknown"),
        ("users: {new: {roles: []}}", "user new is new and needs a password_file or a password_hash"),
        ("users: {shop: {password_file: shop.txt, password_hash: x}}", "password_file and password_hash are mutually"),
    ],
)
async def test_invalid_file_error_states_the_cause(typed: Typed, file: Path, content: str, text: str) -> None:
    file.write_text(content)
    status, said = await typed(f"definitions diff {file}")
    assert (status, text in said) == (2, True), said


async def test_unquoted_scalars_are_parsed_by_their_expected_type(typed: Typed, file: Path) -> None:
    file.write_text("""
queues:
  no: &usual {messages: 0100000, bytes: 1_000, dead_letters: yes, routing_keys: [on, 010, 12:30, 2024-13-01]}
  1.10: {<<: *usual, bytes: 0x10}
settings: {queues.lease_s: 060}
""")
    assert (await typed(f"definitions apply {file}"))[0] == 0
    exported = yaml.safe_load((await typed("definitions export"))[1])
    no = {
        "routing_keys": ["010", "12:30", "2024-13-01", "on"],
        "max_messages": 100_000,
        "max_bytes": 1000,
        "dead_letters": True,
    }
    assert exported["queues"] == {"no": no, "1.10": {**no, "max_bytes": 16}}
    assert exported["settings"]["queues.lease_s"] == 60


async def test_json_from_standard_input_is_applied(api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    content = json.dumps({"queues": {"alerts-🔥": {}}}, indent="\t", ensure_ascii=False).encode("utf-8-sig")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))
    assert await typed("definitions apply -") == (0, "create queue alerts-🔥")
    assert "standard input: is empty" in (await typed("definitions apply - --delete --yes"))[1]
    assert api.log.machine.vhost(0).queue_names() == ["alerts-🔥"]


# --- deletions ---
@pytest.mark.parametrize("content", ["", "# to come\n", "---\n", "null", "[]", "false", "0", "''", "{}", "queues:\n"])
async def test_a_file_without_content_is_rejected(typed: Typed, file: Path, content: str) -> None:
    await typed(f"definitions apply {file}")
    before = await typed("definitions export")
    file.write_text(content)
    for command in (f"diff {file}", f"apply {file} --delete --yes"):
        assert (await typed(f"definitions {command}"))[0] == 2
    assert await typed("definitions export") == before


async def test_nothing_is_deleted_in_a_section_that_is_left_out_or_blank(typed: Typed, file: Path) -> None:
    await typed(f"definitions apply {file}")
    file.write_text("queues: {orders: {dead_letters: true}}\nusers:\n")
    status, said = await typed(f"definitions apply {file} --delete --yes")
    assert (status, [line for line in said.splitlines() if line.startswith(("delete", "reset"))]) == (
        0,
        ["delete queue returns"],
    )
    assert said.endswith("leaves out or leaves blank: roles, users, settings")


async def test_deletions_are_shown_and_need_a_confirmation(
    api: Api, typed: Typed, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await typed(f"definitions apply {file}")
    await typed("publish returns one two")
    before = await typed("definitions export")
    file.write_text("queues: {new: {}}\nusers: {}\nroles: {}")
    deletions = ["queue orders", "queue orders-dlq", "queue returns (with 2 messages)", "user shop", "role clerk"]
    shown = "".join(f"  delete {each}\n" for each in deletions)
    status, said = await typed(f"definitions apply {file} --delete")
    assert (status, shown in said, "--yes" in said) == (2, True, True), said

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda question: "n" if shown in question else "y")
    assert await typed(f"definitions apply {file} --delete") == (1, "nothing was done")
    assert await typed("definitions export") == before

    loop = asyncio.get_running_loop()

    def agree_after_a_change(_question: str) -> str:
        asyncio.run_coroutine_threadsafe(api.add_user("ann"), loop).result()
        return "y"

    monkeypatch.setattr("builtins.input", agree_after_a_change)
    status, said = await typed(f"definitions apply {file} --delete")
    assert (status, said.endswith("would now also delete user ann; nothing was changed")) == (1, True), said

    monkeypatch.setattr("builtins.input", lambda _: "y")
    assert (await typed(f"definitions apply {file} --delete"))[0] == 0
    assert api.log.machine.vhost(0).queue_names() == ["new"]
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    assert (await typed(f"definitions apply {file} --delete"))[0] == 0, "there is nothing to confirm"


# --- restrictions ---
async def test_a_diff_has_old_and_new_values(typed: Typed, file: Path) -> None:
    await typed(f"definitions apply {file}")
    file.write_text(
        FILE.replace("deliveries: 3, ", "bytes: 7, ")
        .replace("producers: [shop]", "consumers: [shop]")
        .replace("deny: [orders-secret]", "deny: [b, a]")
    )
    assert (await typed(f"definitions diff {file}"))[1].splitlines()[:3] == [
        "replace role clerk (GetMessages deny: [orders-secret] -> [a, b])",
        "access list of queue orders (producers: [shop] -> unrestricted; consumers: unrestricted -> [shop])",
        "limits of queue orders (max_bytes: 1073741824 -> 7; max_attempts: 3 -> none)",
    ]


async def test_apply_enables_a_disabled_user_only_with_explicit_disabled_false(
    api: Api, typed: Typed, file: Path
) -> None:
    await typed(f"definitions apply {file}")
    await typed("users disable shop --yes")
    status, said = await typed(f"definitions apply {file} --delete")
    assert (status, said.splitlines()[0], "user shop stays disabled" in said) == (0, "nothing to change", True)
    for value, change in (("false", "enable user shop"), ("true", "disable user shop")):
        file.write_text(f"users: {{shop: {{roles: [PRODUCER, clerk], disabled: {value}}}}}")
        assert await typed(f"definitions apply {file}") == (0, change)
        assert ("DENY" in api.log.machine.vhost(0).user("shop").roles) == (value == "true")


async def test_dead_letter_queue_inherits_the_consumer_access_list_only_at_creation(
    api: Api, typed: Typed, file: Path
) -> None:
    await api.add_user("ann")
    await api.add_user("bob")
    file.write_text("queues: {pay: {dead_letters: true, consumers: [ann]}}")
    await typed(f"definitions apply {file}")
    assert api.log.machine.access_list("pay-dlq") == ((), ("ann",))
    await typed("queues allow pay-dlq --consume bob")
    await typed("queues update pay-dlq --max-messages 7")
    assert await typed(f"definitions apply {file}") == (0, "nothing to change")


async def test_limits_of_a_dead_letter_queue_are_set_and_removed(api: Api, typed: Typed, file: Path) -> None:
    for entry, limits in (
        ("{max_messages: 7, max_bytes: 70}", (7, 70)),
        ("{max_messages: 0, limits_exclude_unacked: true, overflow: drop_oldest}", (0, 0)),
        ("{max_messages: , max_bytes: 80}", (5, 80)),
        ("{}", (5, 0)),
    ):
        file.write_text(f"queues: {{pay: {{max_messages: 5, dead_letters: true}}, pay-dlq: {entry}}}")
        status, said = await typed(f"definitions apply {file}")
        letters = api.log.machine.queue("pay-dlq")
        assert (status, (letters.size, letters.max_bytes)) == (0, limits), said
        assert await typed(f"definitions diff {file}") == (0, "nothing to change")


@pytest.mark.parametrize("entries", ["[]", ""])
async def test_an_empty_access_list_gets_a_warning(typed: Typed, file: Path, entries: str) -> None:
    file.write_text(f"queues:\n  pay:\n    consumers: {entries}")
    assert "`consumers: []` is no restriction" in (await typed(f"definitions diff {file}"))[1]


# --- time ---
async def test_definitions_apply_restarts_the_timeout_for_each_change(
    typed: Typed, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, left_s = MemberClient.call_with_retries, []

    async def slow_call(client: MemberClient, *arguments: Any, **options: Any) -> Any:
        left_s.append(client.remaining_s)
        response = await call(client, *arguments, **options)
        client._ends_s -= 100  # as if it had taken all the time that there was
        return response

    monkeypatch.setattr(MemberClient, "call_with_retries", slow_call)
    file.write_text("queues: {a: , b: , c: }")
    assert (await typed(f"definitions apply {file} --timeout 100"))[0] == 0
    assert [each > 50 for each in left_s] == [True] * 3
