"""Errors of the API as HTTP responses."""

from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from sybline.api.error_texts import CallError
from sybline.rest.calls import Unauthorised, status_of

_CHALLENGE: Final = {"www-authenticate": "Basic"}


def error_response(error: CallError) -> Response:
    """Return the response for an error of the API."""
    if error.reason == "UNAUTHENTICATED":  # programs of the original compare the text
        return JSONResponse({"message": "Unauthorized, no consumer token found"}, status_code=401, headers=_CHALLENGE)
    headers = {} if error.retry_after_s is None else {"retry-after": str(max(1, round(error.retry_after_s)))}
    return JSONResponse(
        {"message": error.text, "reason": error.reason, **({"field": error.field} if error.field else {})},
        status_code=status_of(error),
        headers=headers,
    )


async def _on_call_error(_: Request, error: Exception) -> Response:
    assert isinstance(error, CallError)
    return error_response(error)


async def _on_unauthorised(_: Request, error: Exception) -> Response:
    return JSONResponse({"message": str(error)}, status_code=401, headers=_CHALLENGE)


ERROR_HANDLERS: Final = {CallError: _on_call_error, Unauthorised: _on_unauthorised}
