"""Encodes the responses of idempotent delete RPCs."""

from collections.abc import Callable

from google.protobuf.message import Message

from sybline.state_machine.replies import AnyReply, Done


def encode_delete_response(response: Callable[..., Message], reply: AnyReply) -> bytes:
    """Return the encoded response, which is empty unless there was nothing to remove."""
    return response(unchanged=True).SerializeToString() if reply == Done(changed=False) else b""
