"""The streaming load with its checker: a duplicate is a violation if the client could have prevented it."""

from collections import Counter

import pytest

from sybline.client.publishing.publisher import Publisher
from sybline.errors import OutcomeUnknown
from sybline.state_machine.commands import AnyCommand, EnqueueFrame
from sybline.state_machine.replies import AnyReply
from tests.faults.chaos.streams import GROUP_PREFIX, running_streams
from tests.support.api_server import LEASE_S, Api, serving_api
from tests.support.checker import Report, check
from tests.support.load import Load, LoadSettings, running_load
from tests.support.waiting import wait_for

SETTINGS = LoadSettings(
    queues=("one",), publishers=1, consumers=1, publish_every_s=0.005, fetch_every_s=0.01, call_timeout_s=60.0
)
LOST_EVERY = 15  # Every 15th frame of each kind of publisher is stored, but its confirm is lost.


def lose_confirms(api: Api) -> Counter[str]:
    """End a stream now and then, as when its member dies after the frame has reached the others.

    Returns:
        The live count of stored frames, by the first letter of their tags, which names the kind of publisher.
    """
    propose, frames = api.log.propose, Counter()

    async def propose_and_forget(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        reply = await propose(command, deadline_s=deadline_s)
        if isinstance(command, EnqueueFrame):
            kind = chr(command.bodies[0])
            frames[kind] += 1
            if frames[kind] % LOST_EVERY == 0:
                raise OutcomeUnknown("the leader is gone")
        return reply

    api.log.propose = propose_and_forget
    return frames


async def run_load() -> Report:
    async with serving_api() as api:
        frames = lose_confirms(api)
        load = Load([api.address], SETTINGS)
        async with running_load(load), running_streams(load) as streams:
            await wait_for(lambda: load.confirmed >= 500, what="500 confirms")
            # A busy machine can put 500 messages into 10 frames. The other kind of publisher may time out and publish
            # again, which excuses a duplicate.
            await wait_for(lambda: frames[GROUP_PREFIX] >= LOST_EVERY, what="a lost confirm of a group")
            await load.stop_publishing()
            await load.stop()
            await streams.stop()
            await load.log_out()  # the checker must know when what a consumer left behind may come again
            api.log.advance(LEASE_S + 1)
            drained = await load.drain(quiet_s=0.5)
    return check(load.history, drained=drained, lease_s=LEASE_S)


async def test_client_resends_create_no_duplicates() -> None:
    report = await run_load()
    assert report.is_clean, str(report)


async def test_history_checker_reports_duplicates_if_the_client_resends_under_a_new_producer_id(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stream = Publisher._run_rpc

    async def stream_anew(self: Publisher, session: object) -> None:
        self._reset_producer()
        await stream(self, session)

    monkeypatch.setattr(Publisher, "_run_rpc", stream_anew)
    report = await run_load()
    assert report.number("duplicated") == len(report.findings) > 0, str(report)
