"""A message is deleted by its id in every state, or the command fails with the reason (Q-7)."""

from sybline.queue_options.advice import JOB_MAY_RUN
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect


async def test_purging_a_delayed_or_unacked_message_unblocks_its_message_group(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        for body in (b"delayed", b"unacked", b"last"):
            await broker.publish("q", body, group="g")
        async with broker.consume("q", prefetch=3) as consumer:
            delayed = await anext(consumer)
            await delayed.nack(delay=3_600)
            assert await typed(f"queues purge q --yes --id {delayed.id}") == (0, "1 message deleted")
            command = f"queues purge q --yes --id {(await anext(consumer)).id}"
            status, text = await typed(command)
            assert (status, "add --unacked" in text) == (1, True)
            assert await typed(f"{command} --unacked") == (0, f"1 message deleted\nsybline: note: {JOB_MAY_RUN}")
            assert (await anext(consumer)).body == b"last"
            assert await typed(command) == (1, "0 messages deleted\n1 message not found in the queue")
