"""Sends a message through the broker of SYBLINE_URL with each API, and so with each kind of channel."""

import asyncio
import sys

import sybline

QUEUE = sys.argv[1]

for name in sybline.__all__:  # They are imported lazily.
    getattr(sybline, name)


async def main():
    async with sybline.connect() as broker:
        await broker.create_queue(QUEUE)
        await broker.publish(QUEUE, b"asyncio")
        async with broker.consume(QUEUE) as consumer, await consumer.receive() as message:
            print(message.body.decode())


asyncio.run(main())
with sybline.connect().blocking() as broker:
    broker.publish(QUEUE, b"blocking")
    with broker.consume(QUEUE) as consumer, consumer.receive() as message:
        print(message.body.decode())
    try:
        broker.queue_info("missing")
    except sybline.BrokerError as error:
        print(error.reason)
