"""The last release reads and applies whatever this program may propose at its state version, in the same way."""

import types
from contextlib import suppress
from itertools import product, takewhile
from typing import ClassVar, Literal, NewType, Union, get_args, get_origin, get_type_hints  # noqa: TID251 - our own types

import msgspec
import pytest
from msgspec import structs

from sybline.errors import MembersTooOld
from sybline.queue_options import DEFAULTS, FIELDS, Flag, InvalidOption, Name, OneOf, QueueOptions
from sybline.replication.calls import codec
from sybline.service.declarations import QueueDeclarations
from sybline.service.errors import CallError
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    AnyCommand,
    ChangeBatch,
    Command,
    ConfigureQueue,
    Policy,
    PutPolicy,
    RaiseVersion,
    Tick,
)
from sybline.state_machine.commands.version_check import check_declared_versions
from sybline.state_machine.declared.policy_keys import EFFECTIVE_KEYS, INERT_KEYS, read_definition
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.versions import Stored, StoredMap, required_state_version
from tests.support.command_log import build_log
from tests.support.released_logs import replay, rewrite_log, run_in_release
from tests.support.releases import LATEST, LATEST_VERSION
from tests.unit.broker.state_machine.releases.script import Script

# A command counts as read only if it is encoded again with all that it had.
READ = """
def error(payload):
    try:
        again = codec.encode_request(0, 0, 0, codec.decode_command(payload))
    except Exception as failure:  # The test lists every command that fails, whatever the error.
        return repr(failure)
    given, kept = (msgspec.msgpack.decode(each[33:]) for each in (payload, again))
    return "" if kept[: len(given)] == given else f"it was read as {kept}"
sys.stdout.buffer.write(msgspec.msgpack.encode(list(map(error, msgspec.msgpack.decode(sys.stdin.buffer.read())))))
"""
PLAIN = {int: [1], bool: [True, False], str: ["a"], bytes: [b"a"], memoryview: [b"a"], type(None): [None]}
# These fields have a meaning that their type does not show. The other tests vary them.
FIXED = {(Policy, "definition"): ['{"max-length": 1}'], (ConfigureQueue, "explicit"): [("overflow",)]}


def samples(annotation):
    """Return values of a type in which each field, at any depth, takes each of its forms once."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Literal:
        return list(arguments)
    if origin in (Union, types.UnionType):
        return [value for each in arguments for value in samples(each)]
    if origin is tuple and arguments[-1] is ...:
        return [(value,) for value in samples(arguments[0])]
    if origin is tuple:
        return [tuple(samples(each)[0] for each in arguments)]
    if isinstance(annotation, NewType):
        return samples(annotation.__supertype__)
    if annotation in PLAIN:
        return PLAIN[annotation]
    hints, fields = get_type_hints(annotation), structs.fields(annotation)
    values = {each.name: FIXED.get((annotation, each.name)) or samples(hints[each.name]) for each in fields}
    if issubclass(annotation, StoredMap):
        values |= {name: [(("max_bytes", 1),)] for name in ("options", "defaults") if name in values}
    plain = annotation(**{each.name: values[each.name][0] for each in fields if each.required})
    varied = (structs.replace(plain, **{name: value}) for name in values for value in values[name])
    return [plain, *(each for each in varied if each != plain)]


@pytest.mark.slow
def test_last_release_reads_every_command_and_field_that_its_state_version_allows():
    allowed = [each for each in samples(AnyCommand) if required_state_version(each) <= LATEST_VERSION]
    payloads = [codec.encode_request(0, 0, 0, each) for each in allowed]
    errors = msgspec.msgpack.decode(run_in_release(LATEST, READ, payloads))
    assert len(allowed) > 30
    assert [(command, error) for command, error in zip(allowed, errors, strict=True) if error] == []


def option_values(option):
    if isinstance(option, OneOf):
        return map(option.normalize, option.choices)
    if isinstance(option, Flag | Name):
        return option.default, True if isinstance(option, Flag) else "name"
    return option.default, max(1, option.minimum), option.maximum


@pytest.mark.slow
async def test_last_release_applies_every_option_and_policy_key_that_its_state_version_allows():
    script, used = Script(LATEST_VERSION), set()

    async def propose(command):
        if required_state_version(command) > LATEST_VERSION:
            raise MembersTooOld("a member runs an earlier version of Sybline")
        return script.apply(command)

    settings = types.SimpleNamespace(queue_defaults=lambda: DEFAULTS)
    queues = QueueDeclarations(
        types.SimpleNamespace(machine=lambda: script.machine, settings=settings), script.root, propose
    )
    for option, queue_type in product(FIELDS, ("", "classic", "stream")):
        for value in option_values(option):
            name, options = f"q{len(script.log)}", QueueOptions(**{option.name: value})
            request = QueueRequest(type=queue_type, options=options)
            with suppress(InvalidOption, CallError, MembersTooOld):
                await queues.declare(name, name, request)
                used |= {option.name} if value != option.default else set()
            with suppress(InvalidOption, CallError, MembersTooOld):
                await queues.declare(f"{name}-changed", name, QueueRequest(type=queue_type))
                await queues.update(f"{name}-changed", options)
            with suppress(InvalidOption, CallError, MembersTooOld):
                if (queue := script.machine.queue(f"{name}-changed")) is not None:
                    await queues.redefine(queue, request)
    values = (5_000, True, "x", "7D", "drop-head", "at-least-once")
    for key, value, is_operator in product((*EFFECTIVE_KEYS, *sorted(INERT_KEYS)), values, (False, True)):
        policy = Policy("p", "^q1.$", msgspec.json.encode({key: value}).decode(), is_operator=is_operator)
        with suppress(ValueError, MembersTooOld):
            read_definition(policy.definition, is_operator=is_operator)
            await propose(PutPolicy(script.root, policy))
    assert {"max_bytes", "max_attempts", "message_ttl_ms", "paused"} <= used
    last = range(len(script.log), len(script.log) + 1)
    replay(rewrite_log(LATEST, script.log, states=last), states=last)


@pytest.mark.slow
def test_last_release_applies_a_random_log_of_this_program_in_the_same_way():
    log = takewhile(lambda entry: entry[1] != RaiseVersion(LATEST_VERSION + 1), build_log(1, 1_500))
    allowed = [(meta, each if required_state_version(each) <= LATEST_VERSION else Tick()) for meta, each in log]
    assert replay(rewrite_log(LATEST, allowed)).version == LATEST_VERSION


def test_batch_needs_the_state_version_of_its_newest_part(monkeypatch):
    root = Script(versions.FIRST).root
    change = ConfigureQueue(root, "q", 1, 1, 0, QueueFeatures(paused=True))
    monkeypatch.setattr(ChangeBatch, "since", versions.FLOW_CONTROL - 1)
    assert required_state_version(ChangeBatch(root, (change,))) == versions.FLOW_CONTROL


class WithoutSince(Command, frozen=True, tag=1):
    pass


class UnlistedField(Command, frozen=True, tag=1):
    amount: int = 0
    since = 1


class MisspelledField(Command, frozen=True, tag=1):
    amount: int = 0
    since = 1
    fields_since: ClassVar = {"amount": 1, "amuont": 2}


class UnknownVersion(Command, frozen=True, tag=1):
    amount: int = 0
    since = 1
    fields_since: ClassVar = {"amount": versions.KNOWN + 1}


class InsertedField(Command, frozen=True, tag=1):
    inserted: int = 0
    amount: int = 0
    since = 1
    fields_since: ClassVar = {"inserted": 2, "amount": 1}


class GrownPart(Stored, frozen=True):
    amount: int = 0
    fields_since: ClassVar = {"amount": 2}


class GrownNestedRecord(Command, frozen=True, tag=1):
    parts: tuple[GrownPart, ...]
    since = 1


class LargeDefault(StoredMap, frozen=True):
    period_ms: int = 1_000
    fields_since: ClassVar = {"period_ms": 2}


class WrittenDefault(Command, frozen=True, tag=1):
    options: LargeDefault | None
    since = 1


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (WithoutSince, "WithoutSince must declare `since`"),
        (UnlistedField, "UnlistedField.amount must be in `fields_since`"),
        (MisspelledField, "names amuont, which is not a field"),
        (UnknownVersion, "raise versions.KNOWN"),
        (InsertedField, "InsertedField.amount follows a newer field"),
        (GrownNestedRecord, "GrownPart.amount cannot be added"),
        (WrittenDefault, "the default of LargeDefault.period_ms must be 0"),
    ],
)
def test_command_that_could_stop_an_earlier_release_is_rejected_at_import(command, error):
    with pytest.raises(TypeError, match=error):
        check_declared_versions(command)


def test_option_without_a_state_version_is_rejected_at_import():
    with pytest.raises(TypeError, match="since"):
        Flag(label="New", description="a new option")
