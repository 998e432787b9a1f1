"""Errors as RabbitMQ's management API has them: its status codes, and a body with `error` and `reason`."""

from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from sybline.http.authorization import www_authenticate_header
from sybline.service.amqp_model.errors import AmqpError, ReplyCode
from sybline.service.errors import CallError, format_error_text

_REALM: Final = "RabbitMQ Management"  # Some clients send their password only to this realm.
_ERRORS: Final = {
    400: "bad_request",
    401: "not_authorized",
    404: "Object Not Found",
    405: "method_not_allowed",
    408: "request_timeout",
    429: "too_many_requests",
    500: "internal_server_error",
    501: "not_implemented",
    503: "service_unavailable",
}
# RabbitMQ responds with 401 to a missing permission too.
_STATUSES: Final = {
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 401,
    "NOT_FOUND": 404,
    "RESOURCE_EXHAUSTED": 429,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 503,
    "UNKNOWN": 503,
    "INTERNAL": 500,
}
_AMQP_STATUSES: Final = {
    ReplyCode.ACCESS_REFUSED: 401,
    ReplyCode.NOT_FOUND: 404,
    ReplyCode.CONNECTION_FORCED: 503,
    ReplyCode.INTERNAL_ERROR: 500,
}


class ManagementError(Exception):
    """An error for the client. Its reason is formatted by `format_error_text`."""

    def __init__(self, status: int, template: str, *values: str | int, name: str = "") -> None:
        """`name` overrides the response's `error` field, which by default follows from the status."""
        super().__init__(format_error_text(template, *values))
        self.status = status
        self.name = name or _ERRORS[status]


def not_found(kind: str, name: str) -> ManagementError:
    """Return the error for an object that does not exist."""
    return ManagementError(404, f"no {kind} {{}}", name)


def no_permissions_error(user: str, vhost: str) -> ManagementError:
    """Return the error for a virtual host that a user may not access, without revealing whether it exists."""
    return ManagementError(401, "user {} has no permissions in a virtual host {}", user, vhost)


def error_response(request: Request, error: ManagementError | CallError | AmqpError) -> Response:
    """Return the response for an error of this package or of the member's services."""
    if isinstance(error, CallError):
        status = 400 if error.reason == "LIMIT" else _STATUSES.get(error.code, 400)  # A retry would not help.
        name, reason = _ERRORS[status], error.text
        headers = {} if error.retry_after_s is None else {"retry-after": str(max(1, round(error.retry_after_s)))}
    elif isinstance(error, AmqpError):
        status = _AMQP_STATUSES.get(error.code, 400)
        name, reason, headers = _ERRORS[status], error.text.partition(" - ")[2], {}
    else:
        status, name, reason, headers = error.status, error.name, str(error), {}
    if status == 401:
        headers |= www_authenticate_header(request, _REALM)
    if status == 503:
        headers["connection"] = "close"  # so that a retry can reach another member
    if status == 404 and request.method == "GET":  # Clients compare this reason to see that an object is gone.
        return JSONResponse({"error": name, "reason": "Not Found", "cause": reason}, status, headers)
    return JSONResponse({"error": name, "reason": reason}, status, headers)
