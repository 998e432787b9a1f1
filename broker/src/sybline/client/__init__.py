"""The Python client: `async with sybline.connect("localhost:2221", …) as broker`.

It needs grpcio, protobuf with the `google.rpc` messages, cryptography for TLS, and h2 where gRPC's own threads cannot
work.

`broker.py` and `base_broker.py` are the public API, and `blocking.py` offers it without asyncio. `connection.py`
handles logins and failover, and `publisher.py` and `subscription.py` run the streaming RPCs. `requester.py` builds
request and reply on them.

`job_failover.py` and `job_producers.py` serve the connections of Celery and dramatiq, and import no gRPC.
"""
