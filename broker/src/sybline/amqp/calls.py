"""Serves API calls that a job framework sends over AMQP. They run beside the channel's other methods (ADR-0081)."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from sybline.amqp.context import Client
from sybline.amqp.intake import InputBackpressure
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import CALL_FAILED_CODE, CALL_SUCCEEDED_CODE, CALLS_EXCHANGE
from sybline.amqp_codec.frames import append_message
from sybline.amqp_codec.method_codec import encode_method
from sybline.errors import SyblineError
from sybline.service.amqp_model.errors import precondition_failed
from sybline.service.call import Call
from sybline.service.error_mapping import to_call_error
from sybline.service.errors import CallError, call_error
from sybline.service.member import MemberServices
from sybline.service.request_counts import decode_request
from sybline.service.validation import too_large
from sybline.v1 import queues_pb2, results_pb2

type _Handler = Callable[[Call, Any], Awaitable[bytes]]
_METHODS: Final[Mapping[str, tuple[type[Message], Callable[[MemberServices], _Handler]]]] = {
    "StoreResults": (results_pb2.StoreResultsRequest, lambda services: services.results.store_results),
    "GetResults": (results_pb2.GetResultsRequest, lambda services: services.results.get_results),
    "CancelJobs": (queues_pb2.CancelJobsRequest, lambda services: services.cancelling.cancel_jobs),
    "ForgetResults": (results_pb2.ForgetResultsRequest, lambda services: services.results.forget_results),
}
_OPEN_CALLS_MAX: Final = 100  # Of one connection.
_NO_PROPERTIES: Final = bytes(2)


def start_call(
    client: Client, intake: InputBackpressure, is_open: Callable[[], bool], channel: int, name: str, body: bytes | int
) -> None:
    """Handle a publish to CALLS_EXCHANGE with the routing key `name`. `body` is the size of one that was too large."""
    if client.open_calls >= _OPEN_CALLS_MAX:
        raise precondition_failed(f"a connection can have {_OPEN_CALLS_MAX} open calls on {CALLS_EXCHANGE}")
    held_bytes = 0 if isinstance(body, int) else len(body)
    client.open_calls += 1
    intake.waiting_bytes += held_bytes

    async def serve() -> None:
        on_done: list[Callable[[Any], None]] = []
        try:
            await client.wire.writable.wait()
            code, response = await _respond(client, client.new_call(on_done), name.partition(":")[0], body)
            if is_open():
                chunks: list[bytes | memoryview] = []
                method = encode_method(methods.BasicReturn(code, "", CALLS_EXCHANGE, name))
                append_message(chunks, channel, method, _NO_PROPERTIES, response, client.wire.frame_bytes_max)
                client.wire.reply(b"".join(chunks))
            intake.waiting_bytes -= held_bytes
            intake.update(has_committed=True)
            await client.wire.writable.wait()
        finally:
            client.open_calls -= 1
            for callback in on_done:
                callback(None)

    client.spawn(serve())


async def _respond(client: Client, call: Call, method: str, body: bytes | int) -> tuple[int, bytes]:
    try:
        return CALL_SUCCEEDED_CODE, await _dispatch(client.context.services, call, method, body)
    except (CallError, SyblineError) as raised:
        error = raised if isinstance(raised, CallError) else to_call_error(raised, call.remaining_s())
        is_retryable = error.retry_after_s is not None or error.reason in ("OUTCOME_UNKNOWN", "UNAUTHENTICATED")
        failure = results_pb2.CallFailure(code=error.code, reason=error.reason, text=error.text, retryable=is_retryable)
        return CALL_FAILED_CODE, failure.SerializeToString()


def _dispatch(services: MemberServices, call: Call, method: str, body: bytes | int) -> Awaitable[bytes]:
    if method not in _METHODS:
        raise call_error("UNIMPLEMENTED", "this member has no method {} over AMQP", method, reason="UNIMPLEMENTED")
    if isinstance(body, int):
        text = "the request has {} bytes, but limits.body_bytes_max allows {}"
        raise too_large("request", text, body, services.api_context.body_bytes_max)
    kind, find_handler = _METHODS[method]
    return find_handler(services)(call, decode_request(kind, body))
