"""Errors of the API as HTTP responses."""

from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from sybline.http.authorization import AuthorizationError, www_authenticate_header
from sybline.rest.calls import status_of
from sybline.service.errors import CallError
from sybline.service.password_callers import WRONG_PASSWORD

_NO_SESSION: Final = {"message": "Unauthorized, no consumer token found"}  # The original's text.


def error_response(request: Request, error: CallError) -> Response:
    """Return the response for an error of the API."""
    if error.reason in ("UNAUTHENTICATED", WRONG_PASSWORD):
        detail = {"detail": error.text} if error.reason == WRONG_PASSWORD else {}
        return JSONResponse({**_NO_SESSION, **detail}, status_code=401, headers=www_authenticate_header(request))
    headers = {} if error.retry_after_s is None else {"retry-after": str(max(1, round(error.retry_after_s)))}
    return JSONResponse(
        {"message": error.text, "reason": error.reason, **({"field": error.field} if error.field else {})},
        status_code=status_of(error),
        headers=headers,
    )


async def _on_call_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, CallError)
    return error_response(request, error)


async def _on_unauthorised(request: Request, error: Exception) -> Response:
    return JSONResponse({"message": str(error)}, status_code=401, headers=www_authenticate_header(request))


ERROR_HANDLERS: Final = {CallError: _on_call_error, AuthorizationError: _on_unauthorised}
