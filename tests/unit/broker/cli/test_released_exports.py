"""The files that release 0.11.0 exported still apply.

A member of that release applied `source.yaml`. Its `sybline definitions export` then wrote `export.*`, and `old-keys.*`
with `--old-keys`. Its `GET /api/definitions` returned `rabbitmq.json`.
"""

import json
from pathlib import Path

import pytest
import yaml

from tests.support.admin_cli import Typed
from tests.support.cluster import ROOT

pytestmark = pytest.mark.slow

FILES = ROOT / "tests/data/definitions/0.11.0"
EXPORTED = yaml.safe_load((FILES / "export.yaml").read_text())
OWN_FORMAT = ("export.yaml", "export.json", "old-keys.yaml", "old-keys.json")


async def test_exports_do_not_differ_from_the_cluster_that_they_describe(typed: Typed) -> None:
    assert (await typed(f"definitions apply {FILES}/source.yaml"))[0] == 0
    for name in OWN_FORMAT:
        status, said = await typed(f"definitions diff {FILES / name}")
        assert (status, said.splitlines()[0]) == (0, "nothing to change"), (name, said)
    changes = json.loads((await typed(f"definitions import {FILES}/rabbitmq.json --output json"))[1])["changes"]
    # That format names the type that applies, also where none is set.
    assert changes == [f"options of vhost {name} (default_queue_type: none -> classic)" for name in ("/", "billing")]


@pytest.mark.parametrize("name", OWN_FORMAT)
async def test_export_restores_its_definitions_in_an_empty_cluster(typed: Typed, name: str) -> None:
    status, said = await typed(f"definitions apply {FILES / name}")
    assert status == 0, said
    assert json.loads((await typed("definitions export --output json"))[1]) == EXPORTED


async def test_export_in_the_format_of_rabbitmq_restores_its_topology_in_an_empty_cluster(typed: Typed) -> None:
    await typed("settings set queues.max_attempts=7")  # That format has no settings.
    status, said = await typed(f"definitions import {FILES}/rabbitmq.json")
    assert status == 0, said
    restored = yaml.safe_load((await typed("definitions export"))[1])
    for section in ("queues", "exchanges", "policies"):
        assert restored[section] == EXPORTED[section]
    assert restored["vhosts"]["billing"]["queues"] == EXPORTED["vhosts"]["billing"]["queues"]


@pytest.mark.parametrize("key", ["messages", "max_messages"])
async def test_edit_of_either_name_of_a_limit_in_a_json_export_applies_once(
    typed: Typed, tmp_path: Path, key: str
) -> None:
    await typed(f"definitions apply {FILES}/export.json")
    content = json.loads((FILES / "export.json").read_text())
    content["queues"]["orders"][key] = 600
    (file := tmp_path / "edited.json").write_text(json.dumps(content))
    for first_line in ("limits of queue orders (max_messages: 500 -> 600)", "nothing to change"):
        assert (await typed(f"definitions apply {file}"))[1].splitlines()[0] == first_line
