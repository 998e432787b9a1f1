"""Options are derived in an effect of the state machine, so no valid policy may fail on any queue."""

import json
import lzma
import random

import pytest

from sybline.api.admin.option_requests import read_definition as read_request
from sybline.api.admin.queues import queue_to_proto
from sybline.definitions.changes import diff_definitions
from sybline.definitions.file import parse_text
from sybline.definitions.model import Definitions, definitions_from_responses
from sybline.queue_options import DEFAULTS
from sybline.state_machine import versions
from sybline.state_machine.commands import RaiseVersion, Tick
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.policy_keys import read_definition
from sybline.state_machine.declared.queue_definition import derive_options, derive_options_without_policy
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.meta import Meta
from sybline.v1 import accounts_pb2, admin_pb2
from tests.support.checkpoints import Checkpoint
from tests.support.plain_log import PlainLog
from tests.support.queue_definitions import declaration_of, random_definition, random_keys
from tests.support.released_logs import replay_pinned
from tests.support.repository import ROOT
from tests.unit.broker.state_machine.declared import derived_options


def write_legacy_declaration(definition):
    """Return the `declaration` that state versions up to 4 stored for a definition."""
    if not definition.type:
        return b""
    flags = {
        "durable": definition.durable,
        "auto_delete": derive_options_without_policy(definition).features.auto_delete,
    }
    table = {
        name: value for name, value in definition.decoded_arguments.items() if name in arguments.EFFECTIVE_ARGUMENTS
    }
    return write_declaration(flags | table | {arguments.QUEUE_TYPE: definition.type})


def test_effective_options_of_random_queues_and_policies_round_trip_through_the_stored_format():
    rng, applied = random.Random(1), 0
    for _ in range(400):
        try:
            policy = read_definition(json.dumps(random_keys(rng)), is_operator=False)
        except ValueError:
            continue
        definition = random_definition(rng)
        legacy = Declared(derive_options_without_policy(definition), declaration=write_legacy_declaration(definition))
        for effective in (derive_options(definition, policy), legacy.options_under_policy(policy)):
            assert StoredOptions.of(effective, dead_letters=False).by_name() == effective
        applied += 1
    assert applied > 200


@pytest.mark.slow
def test_upgraded_queue_keeps_its_options_and_no_policy_makes_it_drop_more_messages_than_before():
    rng = random.Random(2)
    for _ in range(3_000):
        definition = random_definition(rng)
        legacy = Declared(derive_options_without_policy(definition), declaration=write_legacy_declaration(definition))
        upgraded = legacy.upgrade({})
        assert upgraded.own == legacy.own, definition
        try:
            policy = read_definition(json.dumps(random_keys(rng)), is_operator=False)
        except ValueError:
            continue
        old, new = legacy.options_under_policy(policy), derive_options(upgraded.definition, policy)
        assert new["max_messages"] >= old["max_messages"], (definition, policy)
        # Under a policy, release 0.4.0 may ignore an option that overrides the argument, and take "" for a choice.
        named = definition.decoded_arguments.get("x-overflow")
        if named is None or (named and "overflow" not in dict(definition.options)):
            assert new["overflow"] != "drop_oldest" or old["overflow"] == "drop_oldest", (definition, policy)
        if "drop_unroutable_dead_letters" not in dict(definition.options):
            assert new["drop_unroutable_dead_letters"] <= old["drop_unroutable_dead_letters"], (definition, policy)


@pytest.mark.slow
def test_an_export_reads_back_as_the_same_definitions():
    rng, log = random.Random(3), PlainLog()
    for number in range(1_000):
        log.apply(declaration_of(log.root, f"q{number}", random_definition(rng)))
    queues = [log.machine.queue(name) for name in log.machine.vhost(0).queue_names()]
    settings = admin_pb2.ListSettingsResponse(
        state_version=versions.KNOWN, settings=[{"name": "queues.messages", "value": "7"}]
    )
    current = definitions_from_responses(
        [queue_to_proto(each, ((), ()), 0, lambda _: 0) for each in queues],
        (),
        accounts_pb2.ListUsersResponse(),
        settings,
    )
    file = parse_text("export", json.dumps(current.as_content()).encode(), None)
    assert [each.text for each in diff_definitions(current, file, delete=True, caller="").changes] == []
    empty = Definitions({}, {}, {}, {}, state_version=versions.KNOWN)
    created = [each.request for each in diff_definitions(empty, file, delete=False, caller="").changes]
    assert len(created) > 800
    for request in created[1:]:  # The first changes the setting.
        assert read_request(request).to_definition(DEFAULTS) == log.machine.queue_definition(request.name)


def test_queues_of_release_0_4_are_migrated_in_the_background_and_keep_their_messages():
    machine = replay_pinned()
    vhost = machine.vhost(machine.vhost_number("pinned"))
    before = {name: machine.queue(vhost.queue_key(name)) for name in vhost.queue_names()}
    assert before["shop.0."].size == 100_000  # Its policy has a max-length of 1,000,000.
    for command in (RaiseVersion(versions.KNOWN), *[Tick()] * 10):
        machine.apply(Meta(machine.applied_index + 1, 99, machine.now_ms), command)
    assert machine.queue(vhost.queue_key("shop.0.")).size == 1_000_000
    for name, old in before.items():
        new = machine.queue(vhost.queue_key(name))
        assert new.declared.definitions
        assert (new.declared.own, new.ready, new.parked) == (old.declared.own, old.ready, old.parked)
    assert Checkpoint(machine).load().dump() == machine.dump()


@pytest.mark.slow
def test_definitions_and_effective_options_equal_those_of_release_0_5():
    released = lzma.decompress((ROOT / "tests/data/fifth_release/derived_options.xz").read_bytes()).decode()
    for found, expected in zip(derived_options.describe_cases(1, 3_000), released.splitlines(), strict=True):
        assert found == expected
