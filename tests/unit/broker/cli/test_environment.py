"""The variables of a SyblineUser's Secret are all that a command or a program needs."""

import asyncio
from collections.abc import AsyncIterator

import pytest

import sybline
from sybline.cli.connection import find_local_member
from sybline.cli.main import main
from sybline.config.keys import KEYS, environment_variable_of
from tests.support.api_server import Api, serving_api
from tests.support.certificates import Authority, server_credentials

pytestmark = pytest.mark.slow


@pytest.fixture
async def secured(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Api]:
    """Serve with TLS, and describe the user ann in the environment."""
    authority = Authority()
    member = authority.issue()
    async with serving_api(credentials=server_credentials(member, authority)) as api:
        await api.add_user("ann", "ROOT")
        monkeypatch.setenv("SYBLINE_URL", f"sybline://ann:ann@{api.address}")
        monkeypatch.setenv("SYB_CA", authority.pem.decode())
        monkeypatch.setenv("SYBLINE_DEFAULT__MEMBER__DATA_DIR", "/data")  # as in the image
        yield api


async def test_clients_and_commands_connect_from_the_environment_alone(
    secured: Api, capfd: pytest.CaptureFixture[str]
) -> None:
    async with sybline.connect() as broker:
        await broker.create_queue("orders")

    def publish() -> None:
        with sybline.connect().blocking() as blocking:
            blocking.publish("orders", b"one")

    await asyncio.to_thread(publish)
    assert await asyncio.to_thread(main, ["consume", "--count=1", "orders"]) == 0
    assert await asyncio.to_thread(main, ["whoami"]) == 0
    printed = capfd.readouterr().out
    assert ("one" in printed, "ann" in printed) == (True, True)


async def test_credentials_may_be_set_separately_from_the_url(secured: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("SYBLINE_URL", f"sybline://{secured.address}"), ("SYB_USER", "ann"), ("SYB_PASSWORD", "ann")):
        monkeypatch.setenv(name, value)
    async with sybline.connect() as broker:
        await broker.create_queue("orders")
    assert await asyncio.to_thread(main, ["queues", "show", "orders"]) == 0


@pytest.mark.parametrize("variable", ["SYBLINE_URL", "SYB_CA"])
def test_invalid_sybline_url_or_syb_ca_is_named_in_the_error(
    variable: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "secret")
    monkeypatch.setenv(variable, "/etc/ca.crt")
    with pytest.raises(ValueError, match=variable):
        sybline.connect()
    assert main(["queues", "list"]) == 2
    assert variable in capsys.readouterr().err


def test_local_member_detection_ignores_unrelated_environment_variables() -> None:
    unrelated = ("SYBLINE_AMQP", "SYBLINE_VERSION", "SYBLINE_SERVICE_HOST", "SERVER_PORTAL")
    assert find_local_member(dict.fromkeys(unrelated, "1")) == (None, "")
    for name in {key.name.partition(".")[0]: environment_variable_of(key.name) for key in KEYS.values()}.values():
        assert any(find_local_member({name: "1"})), name
