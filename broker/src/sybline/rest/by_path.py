"""Resource-style routes that name a queue, user or role in the path, such as `DELETE /queue/orders`.

Each maps to an API method. The remaining request fields come from the JSON body, and the response is the method's.
"""

import re
from collections.abc import Iterator
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from sybline.rest.calls import Dispatch, HttpCall, find_method
from sybline.rest.json_messages import read_message
from sybline.rest.openapi import DEFAULT_RESPONSE, describe_body, describe_message
from sybline.rest.operations import Operation, build_routes
from sybline.util.protobuf_compat import message_to_json


class PathRoute(NamedTuple):
    """A route whose path parameters are fields of the method's request."""

    method: str
    path: str
    call: str  # Service.Method


PATH_ROUTES: Final = (
    PathRoute("GET", "/info/queues/{name}", "Queues.GetQueue"),
    PathRoute("POST", "/queue/{name}/purge", "Queues.PurgeQueue"),
    PathRoute("POST", "/queue/{name}/redrive", "Queues.RedriveMessages"),
    PathRoute("DELETE", "/queue/{name}", "Queues.DeleteQueue"),  # Must follow the longer paths with this prefix.
    PathRoute("PUT", "/routing/{routing_key}/{name}", "Queues.BindQueue"),
    PathRoute("DELETE", "/routing/{routing_key}/{name}", "Queues.UnbindQueue"),
    PathRoute("PUT", "/accounts/password", "Messages.ChangePassword"),
    PathRoute("DELETE", "/accounts/{username}", "Accounts.DeleteUser"),
    PathRoute("DELETE", "/roles/{name}", "Accounts.DeleteRole"),
    PathRoute("GET", "/members", "Admin.ListMembers"),
    PathRoute("POST", "/members", "Admin.AddMember"),
    PathRoute("DELETE", "/members", "Admin.RemoveMember"),
)
_PARAMETER: Final = re.compile(r"{(\w+)}")


def path_routes(dispatch: Dispatch, prefix: str) -> Iterator[Route]:
    """Yield the routes, which will be mounted under `prefix`."""
    paths: dict[str, dict[str, Operation]] = {}
    for each in PATH_ROUTES:
        # Starlette decodes a path before routing it. Names may contain `/` as %2F, so match the raw path.
        raw_path = re.compile(re.escape(prefix) + _PARAMETER.sub(r"(?P<\1>[^/]+)", each.path) + "/?")
        path = each.path if "{username}" in each.path else _PARAMETER.sub(r"{\1:path}", each.path)
        serve = partial(_serve_path_route, dispatch, each, raw_path)
        paths.setdefault(path, {})[each.method] = Operation(serve, reads_body=each.method != "GET")
    yield from build_routes(paths)


async def _serve_path_route(
    dispatch: Dispatch, route: PathRoute, raw_path: re.Pattern[str], request: Request
) -> Response:
    found = raw_path.fullmatch(request.scope["raw_path"].decode("latin-1"))
    if found is None:
        raise HTTPException(404)
    fields = {field: unquote(value) for field, value in found.groupdict().items()}
    method = find_method(*route.call.split("."))

    def encode_request(body: bytes) -> bytes:
        return read_message(body, method.request(), fields).SerializeToString()

    asked = encode_request(b"") if route.method == "GET" else encode_request
    response = await HttpCall(request, asked).execute(dispatch, method.path)
    return JSONResponse(message_to_json(method.response.FromString(response)))


def describe_path_routes(prefix: str, schemas: dict[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI paths, and add the schemas that they refer to."""
    paths: dict[str, Any] = {}
    for each in PATH_ROUTES:
        method = find_method(*each.call.split("."))
        in_path = _PARAMETER.findall(each.path)
        response = describe_message(method.response.DESCRIPTOR, schemas)
        paths.setdefault(prefix + each.path, {})[each.method.lower()] = {
            "operationId": f"{each.method} {each.path}",
            "tags": ["by path"],
            "parameters": [
                {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
                for name in in_path
            ],
            **_describe_body(each, method.request, in_path, schemas),
            "responses": {
                "200": {"description": "Success", "content": {"application/json": {"schema": response}}},
                "default": DEFAULT_RESPONSE,
            },
        }
    return paths


def _describe_body(route: PathRoute, message: Any, in_path: list[str], schemas: dict[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI `requestBody` for the request fields that are not path parameters, or {} if there are none."""
    describe_message(message.DESCRIPTOR, schemas)
    whole = schemas[message.DESCRIPTOR.full_name]
    fields = {name: schema for name, schema in whole["properties"].items() if name not in in_path}
    if not fields or route.method == "GET":
        return {}
    required = [name for name in whole.get("required", ()) if name not in in_path]
    schema = {**whole, "properties": fields, "required": required}
    return describe_body(schema, is_required=bool(required) or route.call == "Queues.PurgeQueue")
