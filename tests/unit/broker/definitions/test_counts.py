"""A file beyond a limit of docs/reference/limits.md is rejected before the dry run."""

from typing import NoReturn

import pytest

from sybline.definitions.counts import check_counts
from sybline.definitions.model import Definitions, InvalidDefinitions
from sybline.definitions.planning import plan_changes_from


def named(count: int, **entry: object) -> dict[str, dict[str, object]]:
    return {f"name-{number}": entry for number in range(count)}


def file(**sections: object) -> Definitions:
    return Definitions(**{"queues": {}, "roles": {}, "users": {}, "settings": {}, **sections})


@pytest.mark.parametrize(
    ("wanted", "text"),
    [
        (file(queues=named(10_001)), "10001 queues, but the limit is 10000"),
        (file(queues=named(5_001, dead_letters=True)), "10002 queues"),
        (file(queues=named(10_000), vhosts={"a": file(queues=named(2_501))}), "12501 queues"),
        (file(exchanges=named(20_001)), "20001 exchanges"),
        (file(exchanges=named(101, bindings=[{"queue": each} for each in named(1_000)])), "101000 bindings"),
        (file(policies=named(5_000), operator_policies=named(1)), "5001 policies"),
        (file(users=named(10_001)), "10001 users"),
        (file(roles=named(1_001)), "1001 roles"),
        (file(vhosts=dict.fromkeys(named(1_001), file())), "1001 virtual hosts"),
    ],
)
async def test_file_beyond_a_limit_is_rejected_before_any_call(wanted: Definitions, text: str) -> None:
    async def call(*_: object, **__: object) -> NoReturn:
        raise AssertionError("the work has begun")

    with pytest.raises(InvalidDefinitions, match=f"the file defines {text}.*; nothing was changed"):
        await plan_changes_from(call, file(), wanted, delete=False, is_dry_run=False)


def test_file_may_use_a_whole_limit_and_the_reserve_of_other_virtual_hosts() -> None:
    check_counts(file(queues=named(10_000), vhosts={"a": file(queues=named(2_500))}))
