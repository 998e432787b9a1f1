"""The commands `create` and `delete`. The first never replaces an object."""

import re

import pytest

from sybline.cli.main import build_parser
from sybline.state_machine.commands import OpenReader
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("kind", "options", "other_options", "confirmation"),
    [
        ("queues", "--max-messages 1", "--max-messages 2", "--yes"),
        ("exchanges", "--kind topic", "--kind direct", "--yes"),
        ("vhosts", "--max-queues 1", "--max-queues 2", "--yes"),
        ("roles", "--allow Ack:b --allow Ack:a", "--allow Ack", ""),
        ("policies", '^a {"max-length":1}', '^a {"max-length":2}', ""),
    ],
)
async def test_create_is_idempotent_and_never_overwrites(
    typed: Typed, kind: str, options: str, other_options: str, confirmation: str
) -> None:
    assert [(await typed(f"{kind} create thing {each}"))[0] for each in (options, other_options, options)] == [0, 1, 0]
    assert "thing " in (await typed(f"{kind} list"))[1]
    assert (await typed(f"{kind} delete thing {confirmation}"))[0] == 0
    assert "\nthing " not in (await typed(f"{kind} list"))[1]


async def test_a_user_is_created_and_deleted(typed: Typed) -> None:
    await typed("users create ann --without-password")
    assert "ann" in (await typed("users list"))[1]
    assert await typed("sessions end ann --yes") == (0, "0 sessions ended")
    await typed("users delete ann --yes")
    assert "ann" not in (await typed("users list"))[1]


async def test_precreated_reader_gets_messages_published_before_it_first_connects(api: Api, typed: Typed) -> None:
    await typed("queues create s --type stream")
    async with connect(api) as broker:
        await broker.publish("s", b"before")
        assert await typed("readers create s r --from next") == (0, "reader r starts at offset 1")
        await broker.publish("s", b"after")
        assert "stays at offset 1" in (await typed("readers create s r --from first"))[1]
        async with broker.consume("s", reader="r") as reader:
            assert (await anext(reader)).body == b"after"


async def test_reader_with_an_unusable_name_is_not_created_but_can_be_deleted(api: Api, typed: Typed) -> None:
    await typed("queues create s --type stream")
    status, text = await typed("readers create s a\x1bb --from first")
    assert (status, "must be printable" in text) == (1, True), text
    number = api.log.machine.queue_number("s")
    api.log.apply(OpenReader(api.admin, "s", number, "a\x1bb", holder=b"", offset=0))  # as release 0.6.0 did
    assert (await typed("readers delete s a\x1bb --yes"))[0] == 0
    assert not list(api.log.machine.stream(number).readers())


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("users add ann", "choose from 'list'.*'create'"),
        ("queues create q --messages 5", "did you mean --max-messages"),
    ],
)
def test_unknown_command_or_flag_is_a_usage_error_that_names_a_known_one(
    line: str, hint: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        build_parser().parse_args(line.split())
    assert re.search(hint, capsys.readouterr().err)
