"""Encodes the responses of idempotent delete RPCs."""

from collections.abc import Callable

from google.protobuf.message import Message

from sybline.state_machine.replies import AnyReply, Done


def encode_delete_response(response: Callable[..., Message], reply: AnyReply) -> bytes:
    """Encode a response of type `response`, with `unchanged` set if the command had no effect."""
    return response(unchanged=True).SerializeToString() if reply == Done(changed=False) else b""
