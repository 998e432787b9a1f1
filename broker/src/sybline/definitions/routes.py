"""Definitions by REST: `GET /definitions` exports them, `POST /definitions` applies them."""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final
from warnings import catch_warnings

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from sybline.client.connections.vhosts import VHOST_KEY, vhost_metadata
from sybline.definitions.changes import ChangePlan
from sybline.definitions.execution import make_change, make_changes
from sybline.definitions.file import FILE_VALUES_MAX, read_document
from sybline.definitions.model import SECTIONS, Definitions, InvalidDefinitions, VhostApiCall
from sybline.definitions.planning import check_not_empty, describe_effects_on_queues, export_definitions, plan_changes
from sybline.documents.document import DocumentError
from sybline.documents.json_reader import read_json
from sybline.rest.calls import Dispatch, call_method, read_body
from sybline.rest.openapi import DEFAULT_RESPONSE
from sybline.rest.operations import Operation, build_routes
from sybline.service.errors import CallError, TrustedText, call_error, format_error_text
from sybline.service.validation import invalid
from sybline.v1 import accounts_pb2

_PATH: Final = "/definitions"
_SOURCE: Final = "definitions"  # the body, in errors
_SWITCHES: Final = {"1": True, "true": True, "0": False, "false": False}


def definition_routes(dispatch: Dispatch) -> Iterator[Route]:
    """Yield the routes that export and apply definitions."""
    export = Operation(partial(_export, dispatch), query=("password_hashes",))
    apply = Operation(partial(_apply, dispatch), query=("dry_run", "delete"), reads_body=True)
    return build_routes({_PATH: {"GET": export, "POST": apply}})


async def _export(dispatch: Dispatch, request: Request) -> Response:
    call, password_hashes = (
        _build_cluster_wide_caller(dispatch, request),
        _read_boolean_parameter(request, "password_hashes"),
    )
    try:
        content, warnings = await export_definitions(call, password_hashes=password_hashes)
    except InvalidDefinitions as error:
        raise call_error("PERMISSION_DENIED", "{}", TrustedText(error), reason="FORBIDDEN") from error
    # The body must stay a file that can be applied, so the warnings go into a header.
    return JSONResponse(content, headers={"sybline-warning": ". ".join(warnings)} if warnings else None)


async def _apply(dispatch: Dispatch, request: Request) -> Response:
    call = _build_cluster_wide_caller(dispatch, request)
    await call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())  # authenticate before reading the body
    is_dry_run, delete = _read_boolean_parameter(request, "dry_run"), _read_boolean_parameter(request, "delete")
    try:
        wanted, lines = _read_definitions(await read_body(request))
        plan = await plan_changes(call, wanted, delete=delete, is_dry_run=is_dry_run)
    except InvalidDefinitions as error:
        cause = error.__cause__
        if isinstance(cause, CallError):
            raise _copy_error_with_text(cause, str(error)) from error
        raise invalid("request", "{}", TrustedText(error)) from error
    lines += plan.warnings + await describe_effects_on_queues(call, plan, CallError, with_matches=is_dry_run)
    if not is_dry_run:
        await _apply_changes(call, plan)
    warnings = {"warnings": lines} if lines else {}
    return JSONResponse({"changes": [change.text for change in plan.changes], **warnings})


def _read_definitions(body: bytes) -> tuple[Definitions, list[str]]:
    """Return the definitions, and the warnings about their values, which would otherwise reach only the log."""
    try:
        document = read_json(body, values_max=FILE_VALUES_MAX)
    except DocumentError as error:
        raise InvalidDefinitions(error.describe(_SOURCE)) from error
    with catch_warnings(record=True, action="always", category=UserWarning) as caught:
        wanted = read_document(_SOURCE, document, _reject_password_file)
    check_not_empty(_SOURCE, wanted)
    return wanted, [*dict.fromkeys(str(each.message) for each in caught)]


def _reject_password_file(_name: str) -> bytes:
    """Reject `password_file` in a REST request, because it would read from the member's file system."""
    raise InvalidDefinitions("password_file is not supported over REST; give a password_hash")


async def _apply_changes(call: VhostApiCall, plan: ChangePlan) -> None:
    if failure := await make_changes(partial(make_change, call), plan.calls, CallError, InvalidDefinitions):
        change, error, made = failure
        if isinstance(error, CallError):
            text = f"{change.action}: {error.text}; {made} of {len(plan.changes)} changes were made"
            raise _copy_error_with_text(error, text) from error
        raise call_error("UNAVAILABLE", "{}: {}", change.action, TrustedText(error), reason="OVERLOADED") from error


def _copy_error_with_text(error: CallError, text: str) -> CallError:
    """Return the same error with another text."""
    reworded = CallError(error.code, format_error_text("{}", TrustedText(text)), error.reason)
    reworded.retry_after_s = error.retry_after_s
    return reworded


def _build_cluster_wide_caller(dispatch: Dispatch, request: Request) -> VhostApiCall:
    if request.headers.get(VHOST_KEY):  # Otherwise a tenant's file would change the default virtual host.
        raise invalid(VHOST_KEY, f"definitions describe all virtual hosts; leave out the header {VHOST_KEY}")
    return build_caller_for_request(dispatch, request)


def build_caller_for_request(dispatch: Dispatch, request: Request) -> VhostApiCall:
    """Return a function that calls this member's API with the credentials of a request."""
    scope = request.scope
    others = [(key, value) for key, value in request.headers.raw if key != VHOST_KEY.encode()]

    async def call(method: str, request: Any, *, vhost: str = "") -> Any:
        headers = [*others, *((key.encode(), value.encode()) for key, value in vhost_metadata(vhost))]
        in_vhost = Request({**scope, "headers": headers})
        return await call_method(dispatch, in_vhost, method if "." in method else f"Admin.{method}", request)

    return call


def _read_boolean_parameter(request: Request, name: str) -> bool:
    value = request.query_params.get(name, "false")
    if value not in _SWITCHES:
        raise invalid(name, "{} must be true or false: {}", TrustedText(name), value)
    return _SWITCHES[value]


# --- OpenAPI ---
def definitions_openapi_paths(prefix: str, _: dict[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI paths."""
    named = {"type": "object", "additionalProperties": {"type": ["object", "null"]}}
    settings = {"type": "object", "additionalProperties": {"type": ["string", "number", "null"]}}
    definitions = {
        "type": "object",
        "properties": dict.fromkeys(SECTIONS, named) | {"settings": settings},
        "additionalProperties": False,
    }
    lines = {"type": "array", "items": {"type": "string"}}
    changes = {"type": "object", "properties": {"changes": lines, "warnings": lines}, "required": ["changes"]}
    return {
        prefix + _PATH: {
            "get": {
                "operationId": f"GET {_PATH}",
                "tags": ["by path"],
                "parameters": [_boolean_parameter("password_hashes")],
                "responses": _responses(definitions),
            },
            "post": {
                "operationId": f"POST {_PATH}",
                "tags": ["by path"],
                "parameters": [_boolean_parameter("dry_run"), _boolean_parameter("delete")],
                "requestBody": {"required": True, "content": {"application/json": {"schema": definitions}}},
                "responses": _responses(changes),
            },
        }
    }


def _boolean_parameter(name: str) -> dict[str, Any]:
    return {"name": name, "in": "query", "schema": {"type": "boolean"}}


def _responses(schema: dict[str, Any]) -> dict[str, Any]:
    return {
        "200": {"description": "done", "content": {"application/json": {"schema": schema}}},
        "default": DEFAULT_RESPONSE,
    }
