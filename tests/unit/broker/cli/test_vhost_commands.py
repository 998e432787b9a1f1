"""`--vhost`, `sybline vhosts …`, `sybline policies …`, and the routing by headers."""

import asyncio
import json
from pathlib import Path

import pytest

from sybline.cli.connection import load_access
from sybline.cli.main import build_parser, main
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import connect

pytestmark = pytest.mark.slow


async def succeeds(typed: Typed, line: str) -> list[str]:
    """Return the lines that a command prints, with single spaces."""
    status, said = await typed(line)
    assert status == 0, said
    return [" ".join(each.split()) for each in said.splitlines()]


async def test_vhost_update_keeps_unspecified_options(typed: Typed) -> None:
    await succeeds(typed, "vhosts create shop --max-queues 2 --max-bytes 2048 --tag eu")
    await succeeds(typed, "vhosts create shop")
    assert await typed("vhosts create shop --max-queues 3") == (
        1,
        "sybline: virtual host shop exists with a different --max-queues; `sybline vhosts update` changes it",
    )
    await succeeds(typed, "vhosts update shop --no-max-bytes --max-connections 0")
    await succeeds(typed, "queues create q --vhost shop")
    assert await succeeds(typed, "vhosts list") == [
        "VHOST QUEUES SIZE CONNECTIONS TAGS",
        "/ (default) 0 0 B 0 -",
        "shop 1 of 2 0 B 0 of 0 eu",
    ]


async def test_vhost_max_share_option_is_shown_and_exported_until_unset(typed: Typed) -> None:
    await succeeds(typed, "vhosts create shop --max-share 10")
    assert (await succeeds(typed, "vhosts update shop --tag eu"))[1] == "shop 0 0 B 0 0% of 10% eu"
    assert "max_share: 10" in " ".join(await succeeds(typed, "definitions export"))
    assert (await succeeds(typed, "vhosts update shop --no-max-share"))[1] == "shop 0 0 B 0 eu"


async def test_vhost_delete_shows_queue_count_and_size_and_requires_confirmation(typed: Typed) -> None:
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, "publish --create q hello --vhost shop")
    status, said = await typed("vhosts delete shop")
    assert (status, said.startswith("sybline: Queues: 2, with 5 B.")) == (2, True)
    await succeeds(typed, "vhosts delete shop --yes")
    for line in ("vhosts update shop --tag a", "queues list --vhost shop", "publish q a --vhost shop"):
        status, said = await typed(line)
        assert (status, "VHOST_NOT_FOUND" in said) == (1, True), said


async def test_environment_variable_selects_the_virtual_host_for_messages(
    api: Api, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    async def run(line: str) -> str:
        assert await asyncio.to_thread(main, [*line.split(), "--server", api.address, "--user", ADMIN]) == 0
        return capfd.readouterr().out

    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    await run("publish --create q default")
    monkeypatch.setenv("SYB_VHOST", "shop")
    await run("vhosts create shop")  # A command about the cluster ignores the variable.
    await run("publish --create q tenant")
    assert await run("consume q") == "tenant\n"
    assert await run("consume q --vhost / --priority -1 --count 1") == "default\n"
    assert api.metrics.started["/sybline.v1.Streams/Consume"] == 1, "only a stream has a priority"


async def test_vhost_precedence_is_flag_then_url_then_variable_then_saved_login(
    typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    def chosen(*more: str) -> str:
        return load_access(build_parser().parse_args(["queues", "list", *more])).vhost

    assert (await typed("login --vhost saved"))[0] == 1
    await succeeds(typed, "vhosts create saved")
    await succeeds(typed, "login --vhost saved")
    assert chosen() == "saved"
    monkeypatch.setenv("SYB_VHOST", "variable")
    assert chosen() == "variable"
    monkeypatch.setenv("SYBLINE_URL", "sybline://a/url")
    assert (chosen(), chosen("--vhost", "flag")) == ("url", "flag")


async def test_a_permission_counts_only_in_the_virtual_host_where_it_was_granted(typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("battery staple")
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, f"users create ann --producer a --new-password-file {tmp_path}/password")
    await succeeds(typed, "users allow ann --producer b --vhost shop")
    await succeeds(typed, "users allow ann --producer c --vhost /")
    for vhost, expected in (("/", [0, 1, 0]), ("shop", [1, 0, 1])):
        assert [(await typed(f"users may ann SubmitMessage {key} --vhost {vhost}"))[0] for key in "abc"] == expected
    await succeeds(typed, "users set-tags ann monitoring")
    assert (await succeeds(typed, "users list ann"))[1] == "ann 0 user.ann /, shop monitoring"
    await succeeds(typed, "users delete ann --yes")
    assert await succeeds(typed, "roles list user.") == ["ROLE USERS PERMISSIONS"]


async def test_regex_permissions_are_set_listed_exported_and_applied(typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("battery staple")
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, f"users create ann --new-password-file {tmp_path}/password")
    shown = "configure '^a', write 'topic', read '^c'; keys of amq.topic: write '^{vhost}', read 'e'"
    for vhost in ("/", "shop"):
        await succeeds(typed, f"users set-permissions ann ^a topic ^c --vhost {vhost}")
        await succeeds(typed, f"users set-topic-permissions ann amq.topic ^{{vhost}} e --vhost {vhost}")
    file = tmp_path / "definitions.yaml"
    file.write_text((await typed("definitions export"))[1])
    for vhost in ("/", "shop"):
        for command in ("clear-permissions ann", "clear-topic-permissions ann amq.topic"):
            for text in ("no longer has", "had no"):
                assert text in (await succeeds(typed, f"users {command} --vhost {vhost}"))[0]
    await succeeds(typed, f"definitions apply {file}")
    for vhost in ("/", "shop"):
        assert shown in (await succeeds(typed, f"users list ann --vhost {vhost}"))[1]
    questions = (f"users may ann SubmitMessage {each} --vhost shop" for each in ("amq.topic/shop", "amq.topic/a", "q"))
    assert [(await typed(each))[0] for each in questions] == [0, 1, 1]
    file.write_text("users: {ann: {}}")
    await succeeds(typed, f"definitions apply {file}")
    assert (await succeeds(typed, "users list ann"))[1].startswith("ann 0 - keys of amq.topic")


async def test_recreated_virtual_host_does_not_inherit_old_permissions(typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("battery staple")
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, f"users create ann --producer a --vhost shop --new-password-file {tmp_path}/password")
    await succeeds(typed, "vhosts delete shop --yes")
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, "users allow ann --producer b --vhost shop")
    assert [(await typed(f"users may ann SubmitMessage {key} --vhost shop"))[0] for key in "ab"] == [1, 0]


async def test_removing_a_user_deletes_its_generated_role_even_if_the_virtual_host_was_deleted(
    typed: Typed, tmp_path: Path
) -> None:
    (tmp_path / "password").write_text("battery staple")
    await succeeds(typed, "roles put user.anna --allow Ack")
    await succeeds(typed, "vhosts create shop")
    await succeeds(typed, f"users create ann --producer a --vhost shop --new-password-file {tmp_path}/password")
    await succeeds(typed, "vhosts delete shop --yes")
    await succeeds(typed, "users delete ann --yes")
    assert (await succeeds(typed, "roles list user."))[1:] == ["user.anna 0 Ack"]


async def test_show_reports_the_consumer_timeout_that_a_policy_overrides(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", queue_type="classic", arguments={"x-consumer-timeout": 60_000})
    await succeeds(typed, 'policies set short ^q {"consumer-timeout":3000}')
    assert "consumer-timeout 3s (the queue's own: 1m)" in await succeeds(typed, "queues show q")
    await succeeds(typed, "queues update q --consumer-timeout 2m")
    assert "consumer-timeout 3s (the queue's own: 2m)" in await succeeds(typed, "queues show q")


async def test_show_reports_the_policy_behind_each_changed_option(typed: Typed) -> None:
    await succeeds(typed, 'policies set short ^q {"max-length":50,"message-ttl":60000} --priority -2')
    await succeeds(typed, 'policies set cap . {"max-length":10} --operator')
    await succeeds(typed, "queues create q --max-messages 100")
    shown = await succeeds(typed, "queues show q")
    first = shown.index("policy short")
    assert shown[first : first + 4] == [
        "policy short",
        "message-ttl 1m (the queue's own: none)",
        "operator policy cap",
        "max-messages 10 (the queue's own: 100)",
    ]
    assert "limits 10 messages" in shown
    listed = json.loads((await typed("policies list --output json"))[1])["policies"]
    assert [(each["name"], each["priority"], each["operator"]) for each in listed] == [
        ("short", -2, False),
        ("cap", 0, True),
    ]
    await succeeds(typed, "policies delete cap --operator")
    assert (await succeeds(typed, "policies list"))[1:] == ['short ^q all -2 {"max-length":50,"message-ttl":60000}']


async def test_unknown_policy_key_is_named_in_the_error(typed: Typed) -> None:
    status, said = await typed('policies set p . {"max-lenght":1}')
    assert (status, "'max-lenght' is not supported" in said) == (1, True)


async def test_route_trace_through_a_headers_exchange_matches_by_value_and_type(typed: Typed) -> None:
    await succeeds(typed, "queues create q")
    await succeeds(typed, "exchanges create reports --kind headers")
    await succeeds(typed, "exchanges bind reports --queue q --argument format=pdf --argument pages:=5")
    assert (await succeeds(typed, "exchanges bindings"))[1].endswith('queue q {"format":"pdf","pages":5}')
    trace = "exchanges trace reports --header format=pdf --header"
    assert (await succeeds(typed, f"{trace} pages:=5"))[-1] == "it would reach 1 queue"
    assert (await succeeds(typed, f"{trace} pages=5"))[-1].startswith("unroutable")
    assert "unroutable" in (await typed(f"{trace} pages:=5 --header format=csv"))[1]


async def test_exchange_list_shows_the_hash_property_of_a_consistent_hash_exchange(typed: Typed) -> None:
    await succeeds(typed, "exchanges create shards --kind consistent-hash --hash-property message_id")
    assert (await succeeds(typed, "exchanges list shards"))[1] == "shards consistent_hash 0 - hash-property message_id"


async def test_queue_limit_setting_accepts_its_legacy_alias_and_is_listed_by_its_current_name(typed: Typed) -> None:
    listed = await succeeds(typed, "settings set queues.max_attempts=5 queues.messages=7")
    assert {"queues.max_attempts 5", "queues.max_messages 7"} <= {" ".join(each.split()[:2]) for each in listed}
    assert "limits 7 messages, 5 attempts" in await succeeds(typed, "queues create q")
    await succeeds(typed, "settings reset queues.max_attempts")
    assert "limits 7 messages" in await succeeds(typed, "queues create other")


async def test_topic_permission_on_a_non_topic_exchange_prints_a_warning(api, typed):
    await api.add_user("ann")
    for kind in ("topic", "fanout"):
        assert (await typed(f"exchanges create {kind} --kind {kind}"))[0] == 0
    for exchange in ("amq.topic", "topic", "amq.direct", "fanout", "typo"):
        status, said = await typed(f"users set-topic-permissions ann {exchange} a b")
        assert (status, "has no effect" in said) == (0, "topic" not in exchange)
