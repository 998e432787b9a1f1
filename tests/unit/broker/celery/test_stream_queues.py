"""The transport publishes to streams, but does not treat one as a work queue."""

import pytest
from kombu import Connection, Consumer, Producer, Queue
from kombu.exceptions import ChannelError

from tests.support.api_server import Api
from tests.support.python_client import connect
from tests.unit.broker.celery.kombu_programs import info, use

pytestmark = pytest.mark.slow

EVENTS = Queue("events", queue_arguments={"x-queue-type": "stream"})


@pytest.fixture
async def with_stream(api: Api) -> Api:
    async with connect(api) as broker:
        await broker.create_queue("events", queue_type="stream")
    return api


async def test_delete_with_if_empty_keeps_a_stream_that_has_messages(with_stream: Api) -> None:
    def program(connection: Connection) -> range | None:
        Producer(connection).publish(1, routing_key="events", declare=[EVENTS])
        EVENTS(connection).delete(if_empty=True)
        return info(connection, "events").offsets

    assert await use(with_stream, program) == range(1)


async def test_consuming_from_a_stream_is_rejected(with_stream: Api) -> None:
    def program(connection: Connection) -> None:
        for read in (Consumer(connection, [EVENTS]).consume, EVENTS(connection).get):
            with pytest.raises(ChannelError, match="is a stream"):
                read()

    await use(with_stream, program)


async def test_the_declaration_of_a_stream_gets_a_warning(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    await use(api, lambda connection: EVENTS(connection).declare())
    assert "x-queue-type is not supported" in caplog.text
