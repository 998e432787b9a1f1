"""The scaler as KEDA sees it, over gRPC. The expected bytes are written out, so they also check keda.proto."""

import struct
from collections.abc import AsyncIterator, Sequence
from typing import Any

import grpc
import pytest

from sybline_operator import limits
from sybline_operator.scaler.errors import ScalerError
from sybline_operator.scaler.service import serve

SERVICE = "/externalscaler.ExternalScaler"
CALL_S = 60.0
ACTIVE, INACTIVE = b"\x08\x01", b""


def field(number: int, value: bytes) -> bytes:
    assert len(value) < 128
    return bytes([number << 3 | 2, len(value)]) + value


def reference(namespace: str = "shop", **metadata: str) -> bytes:
    entries = {"queue": "orders", "scalerAddress": "x:1", **metadata}.items()
    pairs = (field(3, field(1, key.encode()) + field(2, value.encode())) for key, value in entries)
    return field(1, b"worker") + field(2, namespace.encode()) + b"".join(pairs)


def metric(value: int) -> bytes:
    """Return a list of one metric spec or value: its name, an integer and a double."""
    return field(1, field(1, b"sybline-backlog") + bytes([0x10, value, 0x19]) + struct.pack("<d", value))


class Scaler:
    channel: grpc.aio.Channel
    port: int
    backlog: int | None = 0  # None while the cluster is unreachable
    coming: Sequence[int | None] = ()  # the backlogs of the next reads

    async def read(self, namespace: str, name: str, reader: str) -> int:
        assert (namespace, name) == ("shop", "orders")
        if self.coming:
            self.backlog, *self.coming = self.coming
        if self.backlog is None:
            raise ScalerError(grpc.StatusCode.UNAVAILABLE, "no member is ready")
        return self.backlog

    async def call(self, method: str, request: bytes) -> Any:
        request = field(1, request) + field(2, b"sybline-backlog") if method == "GetMetrics" else request
        return await self.channel.unary_unary(f"{SERVICE}/{method}")(request, timeout=CALL_S)


@pytest.fixture
async def scaler() -> AsyncIterator[Scaler]:
    found = Scaler()
    async with (
        serve("127.0.0.1:0", found.read) as found.port,
        grpc.aio.insecure_channel(f"127.0.0.1:{found.port}") as found.channel,
    ):
        yield found


async def test_keda_scaler_returns_the_queue_backlog_as_metric_and_the_target_value_in_the_metric_spec(
    scaler: Scaler,
) -> None:
    scaler.backlog = 42
    assert await scaler.call("GetMetrics", reference()) == metric(42)
    assert await scaler.call("GetMetricSpec", reference()) == metric(10)
    assert await scaler.call("GetMetricSpec", reference(target="7")) == metric(7)


@pytest.mark.parametrize(
    ("backlog", "metadata", "expected"),
    [
        (0, {}, INACTIVE),
        (1, {}, ACTIVE),
        (5, {"activationTarget": "5"}, INACTIVE),
        (6, {"activationTarget": "5"}, ACTIVE),
    ],
)
async def test_scaler_is_active_above_the_activation_target(
    scaler: Scaler, backlog: int, metadata: dict[str, str], expected: bytes
) -> None:
    scaler.backlog = backlog
    assert await scaler.call("IsActive", reference(**metadata)) == expected


@pytest.mark.parametrize("method", ["IsActive", "GetMetrics"])
async def test_scaler_returns_unavailable_for_an_unreachable_cluster_but_still_serves_the_metric_spec(
    scaler: Scaler, method: str
) -> None:
    scaler.backlog = None
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await scaler.call(method, reference())
    assert (raised.value.code(), raised.value.details()) == (grpc.StatusCode.UNAVAILABLE, "no member is ready")
    assert await scaler.call("GetMetricSpec", reference()) == metric(10)


async def test_stream_is_active_rpc_sends_activations_and_fails_when_the_cluster_is_unreachable(
    scaler: Scaler, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SCALER_STREAM_POLL_S", 0.0)
    scaler.coming = [0, 3, 4, 0, 1, 0, None]
    stream = scaler.channel.unary_stream(f"{SERVICE}/StreamIsActive")(reference(), timeout=CALL_S)
    assert [await stream.read(), await stream.read()] == [ACTIVE, ACTIVE]
    with pytest.raises(grpc.aio.AioRpcError, match="no member is ready"):
        await stream.read()


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"queue": ""}, "metadata.queue is ''"),
        ({"queue": "other/orders"}, "metadata.queue is 'other/orders'"),
        ({"namespace": ""}, "not a valid namespace name"),
        ({"target": "0"}, "metadata.target is '0', but must be a whole number from 1"),
        ({"target": "1.5"}, "metadata.target is '1.5'"),
        ({"activationTarget": "-1"}, "metadata.activationTarget is '-1'"),
        ({"traget": "5"}, "unknown key 'traget'; known: queue, target, activationTarget"),
    ],
)
async def test_invalid_trigger_metadata_fails_with_invalid_argument_and_names_the_cause(
    scaler: Scaler, given: dict[str, str], named: str
) -> None:
    for method in ("GetMetricSpec", "GetMetrics", "IsActive"):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await scaler.call(method, reference(**given))
        assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert named in (raised.value.details() or "")


async def test_a_port_in_use_fails_startup(scaler: Scaler) -> None:
    with pytest.raises(OSError, match="the scaler cannot listen"):
        async with serve(f"127.0.0.1:{scaler.port}", scaler.read):
            pass
