"""The method reference lists every method, and each command calls the methods in its row."""

import re
import shlex
from pathlib import Path
from typing import Final

import pytest

from sybline.rest.by_path import PATH_ROUTES
from sybline.rest.calls import SERVICES
from sybline.rest.original import CHANGES, original_routes
from sybline.v1 import streams_pb2
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.cluster import ROOT

PAGE: Final = (ROOT / "docs/reference/api.md").read_text(encoding="utf-8")
Row = tuple[list[str], str]  # methods, and their command or routes


def rows(service: str) -> list[Row]:
    """Return the rows of the table of a service."""
    section = PAGE.split(f"\n### {service}\n")[1].split("\n##")[0]
    cells = [line.strip("|").split("|", 2) for line in section.splitlines() if line.startswith("| `")]
    return [(re.findall(r"`(\w+)`", each[0]), each[1].strip()) for each in cells]


@pytest.mark.parametrize("service", SERVICES)
def test_api_reference_lists_each_rpc_once(service: str) -> None:
    named = sorted(name for methods, *_ in rows(service) for name in methods)
    assert named == sorted(method.name for method in SERVICES[service].methods)
    assert f"[`{SERVICES[service].full_name}`]" in PAGE
    assert f"`/api/v1/{service}/`" in PAGE


def test_api_reference_lists_the_streaming_rpcs() -> None:
    for method in streams_pb2.DESCRIPTOR.services_by_name["Streams"].methods:
        assert f"`{method.name}`" in PAGE


def test_api_reference_lists_each_legacy_rest_route_with_its_rpc() -> None:
    beside = {name: routes for methods, routes in rows("Messages") for name in methods}
    for change in CHANGES:
        assert f"`{change.method} {change.path}`" in beside[change.call]
    for route in original_routes(None):  # type: ignore[arg-type]  # which is only called by requests
        path = route.path.replace(":path", "")
        assert path.endswith("/") or f"{path}`" in PAGE, path


def test_rest_docs_list_each_resource_path_route_with_its_rpc() -> None:
    for route in PATH_ROUTES:
        [row] = [line for line in PAGE.splitlines() if line.startswith(f"| `{route.method} {route.path}`")]
        assert f"`{route.call.replace('.', '/')}`" in row


@pytest.mark.slow
async def test_each_cli_command_calls_the_rpcs_listed_for_it_in_the_api_reference(
    api: Api, typed: Typed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("shop.txt").write_text("battery staple")
    for service in ("Queues", "Exchanges", "Vhosts", "Accounts", "Admin"):
        for methods, command in rows(service):
            if not command.startswith("`"):
                continue
            if methods == ["SetPassword"]:
                await api.add_user("shop")
            before = api.metrics.handled.copy()
            status, said = await typed(" ".join(shlex.split(command.strip("`"))))
            assert status == 0, (command, said)
            called = {path for path, code in api.metrics.handled - before if code == "OK"}
            assert {f"/{SERVICES[service].full_name}/{name}" for name in methods} <= called, (command, called)
