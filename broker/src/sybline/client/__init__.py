"""The Python client: `async with sybline.connect("localhost:2221", …) as broker`.

It needs grpcio, protobuf with the messages of `google.rpc`, cryptography for TLS, and h2 where gRPC's own
threads cannot work.

`broker.py` is what programs see; `connection.py` knows the members, `publisher.py` and `subscription.py` speak the
streams, and `blocking.py` offers the same without asyncio. `compat.py` has the names of earlier versions.
"""
