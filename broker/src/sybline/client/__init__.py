"""The Python client: `async with sybline.connect("localhost:2221", …) as broker`.

It needs grpcio, protobuf with the `google.rpc` messages, cryptography for TLS, and h2 where gRPC's own threads cannot
work.

`broker.py` and `base_broker.py` are the public API, and `blocking.py` offers it without asyncio. `connections/` handles
logins and failover, and `publishing/` and `consuming/` run the streaming RPCs. `requester.py` builds request and reply
on them. `job_views/` lists and changes jobs, and `amqp_workers/` serves the connections of Celery and dramatiq.
"""
