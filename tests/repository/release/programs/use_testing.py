"""Sends a message through the in-process broker."""

import sybline.testing

with sybline.testing.broker().blocking() as broker:
    broker.create_queue("orders")
    broker.publish("orders", b"in memory")
    print(broker.consume("orders").receive().body.decode())
