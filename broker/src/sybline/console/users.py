"""The console's calls that change users. They run the functions of `sybline users`."""

from typing import Any

import grpc
import msgspec

from sybline.client.errors import read_reason
from sybline.client.listing import Calling
from sybline.console.user_changes import UserChanges
from sybline.conventions.passwords import check_typed_password
from sybline.service.errors import CallError, TrustedText
from sybline.v1 import accounts_pb2


class _Form(msgspec.Struct, forbid_unknown_fields=True):
    username: str
    password: str = ""
    old_password: str = ""
    publish: list[str] = []
    consume: list[str] = []
    tags: list[str] = []


def _refusal(text: str) -> CallError:
    return CallError("INVALID_ARGUMENT", TrustedText(text), "INVALID_ARGUMENT")


async def change_user(change: str, body: bytes, vhost: str, call: Calling) -> dict[str, Any]:
    """Make the change that a dialog has sent as JSON, and return what the dialog needs for its report."""
    try:
        form = msgspec.json.decode(body, type=_Form)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise _refusal(f"the request is invalid: {error}") from error
    users = UserChanges(call, vhost, grpc.aio.AioRpcError, _refusal)
    match change:
        case "Create":
            check_typed_password(form.password, _refusal)
            request = accounts_pb2.CreateUserRequest(username=form.username, password=form.password)
            return {"roles": await users.create(request, {"publish": form.publish, "consume": form.consume})}
        case "Delete":
            return {"remark": await users.delete(form.username)}
        case "SetTags":
            return {"remark": await users.set_tags(form.username, form.tags)}
        case "SetPassword":
            await _set_password(users, form)
            return {}
    raise _refusal("there is no such change of a user")


async def _set_password(users: UserChanges, form: _Form) -> None:
    check_typed_password(form.password, _refusal)
    try:
        await users.set_password(form.username, form.password, old_password=form.old_password)
    except grpc.aio.AioRpcError as error:
        if read_reason(error) == "INVALID_LOGIN":  # With its own status, the page would take the session for ended.
            raise _refusal("the current password is wrong") from error
        raise
