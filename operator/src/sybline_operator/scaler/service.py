"""Serves KEDA's gRPC service `externalscaler.ExternalScaler`.

The service is read-only, so standby replicas of the operator serve it too.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

import grpc

from sybline_operator import limits
from sybline_operator.scaler import keda_pb2, keda_pb2_grpc
from sybline_operator.scaler.errors import ScalerError
from sybline_operator.scaler.trigger import Trigger, parse_trigger

METRIC: Final = "sybline-backlog"  # KEDA adds the trigger's index, and tells ScaledObjects apart by a label.
ReadBacklog = Callable[[str, str, str], Awaitable[int]]  # by namespace, SyblineQueue and reader; raises ScalerError
_Context = grpc.aio.ServicerContext[Any, Any]


@contextlib.asynccontextmanager
async def serve(listen: str, read_backlog: ReadBacklog) -> AsyncIterator[int]:
    """Serve on "host:port" during a `with` block, and yield the port.

    Raises:
        OSError: the address cannot be used.
    """
    options = [("grpc.max_receive_message_length", limits.SCALER_REQUEST_BYTES_MAX), ("grpc.so_reuseport", 0)]
    server = grpc.aio.server(options=options, maximum_concurrent_rpcs=limits.SCALER_CALLS_MAX)
    # The generated function has no types.
    keda_pb2_grpc.add_ExternalScalerServicer_to_server(_Scaler(read_backlog), server)  # type: ignore[no-untyped-call]  # generated
    try:
        port = server.add_insecure_port(f"[::]{listen}" if listen.startswith(":") else listen)
    except RuntimeError as error:
        raise OSError(f"the scaler cannot listen on {listen}") from error
    await server.start()
    try:
        yield port
    finally:
        await server.stop(limits.PROBE_STOP_S)


class _Scaler:
    def __init__(self, read_backlog: ReadBacklog) -> None:
        self._read_backlog = read_backlog

    async def GetMetricSpec(self, request: keda_pb2.ScaledObjectRef, context: _Context) -> Any:
        """Return the target backlog per replica. It comes from the trigger, so this works while the broker is down."""
        async with _trigger_or_abort(request, context) as trigger:
            spec = keda_pb2.MetricSpec(metric_name=METRIC, target_size=trigger.target, target_size_float=trigger.target)
            return keda_pb2.GetMetricSpecResponse(metric_specs=[spec])

    async def GetMetrics(self, request: keda_pb2.GetMetricsRequest, context: _Context) -> Any:
        async with _trigger_or_abort(request.scaled_object_ref, context) as trigger:
            backlog = await self._read_backlog(trigger.namespace, trigger.queue, trigger.reader)
            value = keda_pb2.MetricValue(metric_name=METRIC, metric_value=backlog, metric_value_float=backlog)
            return keda_pb2.GetMetricsResponse(metric_values=[value])

    async def IsActive(self, request: keda_pb2.ScaledObjectRef, context: _Context) -> Any:
        async with _trigger_or_abort(request, context) as trigger:
            return keda_pb2.IsActiveResponse(result=await self._is_active(trigger))

    async def StreamIsActive(self, request: keda_pb2.ScaledObjectRef, context: _Context) -> None:
        """Push a message whenever the trigger becomes active. An error ends the stream, and KEDA opens a new one.

        Deactivations are left to polling, because pushing one makes KEDA before 2.18 scale down despite other triggers.
        """
        async with _trigger_or_abort(request, context) as trigger:
            was_active = False
            while True:
                is_active = await self._is_active(trigger)
                if is_active and not was_active:
                    await context.write(keda_pb2.IsActiveResponse(result=True))
                was_active = is_active
                await asyncio.sleep(limits.SCALER_STREAM_POLL_S)

    async def _is_active(self, trigger: Trigger) -> bool:
        return await self._read_backlog(trigger.namespace, trigger.queue, trigger.reader) > trigger.activation_target


@contextlib.asynccontextmanager
async def _trigger_or_abort(reference: keda_pb2.ScaledObjectRef, context: _Context) -> AsyncIterator[Trigger]:
    """Yield the request's parsed trigger. A ScalerError in the `with` block aborts the RPC with its status."""
    try:
        yield parse_trigger(reference.namespace, reference.scaler_metadata)
    except ScalerError as error:
        await context.abort(error.code, str(error))
        raise  # `abort` always raises
