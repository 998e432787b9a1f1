"""Property tests of permission decisions. `make test SUITE=permissions` runs more seeds."""

import json
import lzma
import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.repository import ROOT
from tests.unit.broker.permissions.trials import ATTEMPTS, Attempt, Identity, draw, serving_trials

pytestmark = pytest.mark.slow

FIRST_SEED = int(os.environ.get("PERMISSIONS_SEED") or 0)
SEEDS = range(FIRST_SEED, FIRST_SEED + max(1, int(os.environ.get("PERMISSIONS_N") or 500) // ATTEMPTS))


async def test_check_access_rpc_matches_enforcement_and_reducing_permissions_never_grants_access(
    tmp_path: Path,
) -> None:
    faults, allowed, checked = [], 0, 0
    async with serving_trials(tmp_path) as trials:
        for seed in SEEDS:
            identity, restricted, attempts = draw(seed)
            await trials.begin(identity)
            denied = []
            for attempt in attempts:
                is_allowed = (await trials.run(attempt)).is_allowed
                allowed, checked = allowed + is_allowed, checked + bool(attempt.question)
                denied += [] if is_allowed else [attempt]
                if attempt.question and await trials.ask(attempt) != is_allowed:
                    faults.append(f"seed {seed}: the check says {not is_allowed} to {attempt}")
            await trials.change(restricted)
            faults += [f"seed {seed}: gained {each}" for each in denied if (await trials.run(each)).is_allowed]
    print(f"seeds {SEEDS}: {len(SEEDS) * ATTEMPTS} verdicts, {allowed} allowed, {checked} compared with CheckAccess")
    assert not faults, "\n".join(faults)
    assert len(SEEDS) < 10 or 0.2 < allowed / (len(SEEDS) * ATTEMPTS) < 0.8


def is_corrected(identity: Identity, attempt: Attempt, *, is_allowed: bool) -> bool:
    """Return whether rule A-12 explains a changed verdict."""
    if not is_allowed:
        return identity.has_role_without_allow
    if "aliveness" in attempt.method:
        return "administrator" in (identity.tags or ()) and bool(identity.roles)
    return bool(identity.scopes) and attempt.method in ("Bind", "queue.bind")


async def test_roles_and_expressions_mean_what_they_did_in_release_0_5_except_for_known_fixes(tmp_path: Path) -> None:
    released = json.loads(lzma.decompress((ROOT / "tests/data/fifth_release/verdicts.xz").read_bytes()))
    faults, corrected = [], 0
    async with serving_trials(tmp_path) as trials:
        for seed, outcomes in enumerate(released):
            identity, _, attempts = draw(seed)
            await trials.begin(identity)
            for attempt, (was_allowed, _) in zip(attempts, outcomes, strict=True):
                is_allowed = (await trials.run(attempt)).is_allowed
                corrected += (has_changed := is_allowed != was_allowed)
                if has_changed and not is_corrected(identity, attempt, is_allowed=is_allowed):
                    faults.append(f"seed {seed}: {attempt}: allowed in 0.5.0: {was_allowed}, now: {is_allowed}")
    print(f"seeds {range(len(released))}: {len(released) * ATTEMPTS} verdicts, {corrected} corrected")
    assert not faults, "\n".join(faults)


READER, DENYING = Identity(expressions=("", "", "^jobs$"), tags=()), {"roles": (("r1", "/"),)}
SCOPED = Identity(scopes=("sybline.read:*/events/b",))
BINDING = {"exchange": "events", "routing_key": "a", "queue": "jobs"}
CONNECT = Attempt("amqp", "basic.qos")
# An identity, a restriction, an attempt that the restriction must not open, and whether both may make it.
CORRECTIONS = (
    (READER, DENYING, Attempt("management", "GET /queues"), False),
    (READER, DENYING, Attempt("amqp", "queue.declare", {"queue": "jobs", "durable": True}), False),
    (replace(READER, tags=("management",)), DENYING, Attempt("management", "GET /parameters"), False),
    (Identity("eu", tags=("monitoring",)), DENYING, Attempt("management", "GET /queues/VHOST/jobs"), False),
    (Identity("eu"), {"roles": (("DENY", "eu"),)}, CONNECT, False),
    (Identity(scopes=()), DENYING, Attempt("grpc", "WhoAmI"), False),
    (Identity(roles=(("ROOT", "eu"),)), {"roles": ()}, CONNECT, False),
    (replace(SCOPED, tags=("administrator",)), {"scopes": ()}, Attempt("grpc", "Bind", BINDING), True),
    (replace(SCOPED, roles=(("CONSUMER", "/"),)), {"scopes": ()}, Attempt("amqp", "queue.bind", BINDING), True),
    (
        Identity("eu", roles=(("CONSUMER", "/"),), tags=("administrator", "monitoring")),
        {"tags": ("monitoring",)},
        Attempt("management", "GET /aliveness-test/VHOST"),
        True,
    ),
)


async def test_adding_a_deny_role_or_removing_a_role_scope_or_tag_grants_no_access(tmp_path: Path) -> None:
    async with serving_trials(tmp_path) as trials:
        for identity, restriction, attempt, is_allowed in CORRECTIONS:
            await trials.begin(identity)
            before = (await trials.run(attempt)).is_allowed
            await trials.change(replace(identity, **restriction))
            after = (await trials.run(attempt)).is_allowed
            assert (before, after) == (is_allowed, is_allowed), attempt


async def test_routing_keys_in_oauth_scopes_restrict_an_administrator_over_amqp_as_in_rabbitmq(tmp_path: Path) -> None:
    async with serving_trials(tmp_path) as trials:
        await trials.begin(Identity(scopes=("sybline.read:*/events/b", "sybline.write:*/*"), tags=("administrator",)))
        attempts = [Attempt("amqp", "queue.bind", BINDING | {"routing_key": key}) for key in "bc"]
        assert [(await trials.run(each)).is_allowed for each in attempts] == [True, False]
