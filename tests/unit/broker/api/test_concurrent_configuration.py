"""ConfigureQueue calls that overlap (Q-9)."""

from collections.abc import Iterable
from itertools import count

import pytest
from msgspec.structs import replace

from sybline.state_machine.commands import AnyCommand, ConfigureQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import AnyReply
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.filter_model import call_as
from tests.support.refusals import refused

pytestmark = pytest.mark.usefixtures("queue")


def overtake(api: Api, monkeypatch: pytest.MonkeyPatch, commands: Iterable[ConfigureQueue]) -> None:
    """Commit one of these changes just before each proposal, after the call has read the queue's options."""
    propose, left = api.log.propose, iter(commands)

    async def propose_second(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        if (first := next(left, None)) is not None:
            api.log.commit_elsewhere(first)
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(api.log, "propose", propose_second)


async def test_concurrent_changes_of_different_options_all_take_effect(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = ConfigureQueue(api.admin, "q", 7, -1, 0)
    overtake(api, monkeypatch, [limit, replace(limit, features=QueueFeatures(retry_factor=5))])
    changed = await call_as(client, "ConfigureQueue", name="q", options={"max_bytes": 900, "message_ttl_ms": 60})
    options = changed.queue.options
    assert (options.max_messages, options.retry_factor, options.max_bytes, options.message_ttl_ms) == (7, 5, 900, 60)


async def test_concurrent_changes_cannot_combine_to_conflicting_options(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    overtake(api, monkeypatch, [ConfigureQueue(api.admin, "q", 7, -1, 0, QueueFeatures(retry_delay_ms=9_000))])
    with refused("INVALID_ARGUMENT", "retry_delay_max_ms must be at least retry_delay_ms, which is 9s, not 5s"):
        await call_as(client, "ConfigureQueue", name="q", options={"retry_delay_max_ms": 5_000})


async def test_configure_queue_is_aborted_if_concurrent_calls_keep_changing_the_options(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    overtake(api, monkeypatch, (ConfigureQueue(api.admin, "q", size, -1, 0) for size in count(1)))
    with refused("ABORTED", "other calls keep changing the options of queue 'q'; try again"):
        await call_as(client, "ConfigureQueue", name="q", options={"max_bytes": 900})
