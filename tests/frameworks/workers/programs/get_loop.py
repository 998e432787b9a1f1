"""A worker that polls with basic.get, and reconnects after an error. It records each false get-empty."""

import logging
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pika

from tests.frameworks.workers.programs import jobs

POLL_S = 0.5


def serve(pool: ThreadPoolExecutor) -> None:
    queue = jobs.setting("QUEUE")
    with pika.BlockingConnection(pika.URLParameters(jobs.setting("URL"))) as connection:
        channel = connection.channel()
        while True:
            ready = channel.queue_declare(queue, durable=True).method.message_count
            delivery, _, body = channel.basic_get(queue)
            if delivery is None:
                if ready:  # It is the queue's only consumer.
                    jobs.record("error", f"get-empty-with-{ready}-messages")
                connection.sleep(POLL_S)
                continue
            running = pool.submit(jobs.run, body.decode())
            try:
                while not running.done():
                    connection.sleep(jobs.POLL_S)  # This sends the heartbeats.
            finally:
                wait([running])
            channel.basic_ack(delivery.delivery_tag)


def main() -> None:
    with ThreadPoolExecutor(1) as pool:
        while True:
            try:
                serve(pool)
            except pika.exceptions.AMQPConnectionError as error:
                logging.getLogger(__name__).warning("reconnecting after %r", error)
                time.sleep(POLL_S)


if __name__ == "__main__":
    main()
