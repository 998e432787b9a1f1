"""Programs that read with the Python client, and with a gRPC client of their own."""

import threading
from urllib.parse import unquote, urlsplit

import grpc
from freezegun import freeze_time
from observing import note

import sybline
from sybline.v1 import mq_pb2, mq_pb2_grpc, streams_pb2, streams_pb2_grpc


def receive_under_a_frozen_clock(url):
    with sybline.connect(url).blocking() as broker:
        broker.create_queue("frozen")
        broker.publish_many("frozen", [b"first", b"prefetched"])
        with broker.consume("frozen", prefetch=2) as consumer:
            consumer.receive().ack(wait=True)
            with freeze_time("2100-01-01", tick=True, real_asyncio=True):
                note("deliveries under a frozen clock", consumer.receive().deliveries)


def compare_incarnations(url):
    with sybline.connect(url).blocking() as broker:
        broker.create_queue("ledger", queue_type="stream")
        broker.publish("ledger", b"")
    parts, ended = urlsplit(url), threading.Event()
    channel = grpc.insecure_channel(f"{parts.hostname}:{parts.port}", [("grpc.primary_user_agent", "grpc-go/1.70")])
    credentials = mq_pb2.Credentials(username=parts.username, password=unquote(parts.password))
    _, login = mq_pb2_grpc.MQEndpointsStub(channel).Login.with_call(credentials)

    def requests():
        start = streams_pb2.StreamOptions(start="first")
        yield streams_pb2.ConsumeRequest(queue="ledger", credit=1, subscription="own", stream=start)
        ended.wait(60)

    def read(*metadata):
        token = ("authorization", f"Bearer {dict(login.initial_metadata())['syb-token']}")
        return next(streams_pb2_grpc.StreamsStub(channel).Consume(requests(), metadata=(token, *metadata))).stream

    note("equal incarnations of one stream", read().incarnation == read(("syb-resumable", "true")).incarnation)
    ended.set()
