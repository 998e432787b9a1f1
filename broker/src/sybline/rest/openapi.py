"""Generates the OpenAPI document of the REST API from the protobuf descriptors."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor, ServiceDescriptor

from sybline.service.call import VHOST_KEY

_WHOLE: Final = {"type": "integer", "minimum": 0}
_LONG: Final = {"type": "string", "pattern": "^[0-9]+$", "description": "A 64-bit integer, as a string"}
_TYPES: Final[Mapping[int, Mapping[str, Any]]] = {
    FieldDescriptor.TYPE_STRING: {"type": "string"},
    FieldDescriptor.TYPE_BYTES: {"type": "string", "format": "byte"},
    FieldDescriptor.TYPE_BOOL: {"type": "boolean"},
    FieldDescriptor.TYPE_DOUBLE: {"type": "number"},
    FieldDescriptor.TYPE_UINT32: _WHOLE,
    FieldDescriptor.TYPE_INT32: {"type": "integer"},
    FieldDescriptor.TYPE_UINT64: _LONG,
    FieldDescriptor.TYPE_FIXED64: _LONG,
}
# The required fields of each request, which proto3 cannot express.
_REQUIRED: Final = {
    "MQ.AckUpdate": "queueName id",
    "MQ.AddRoute": "queueName routeName",
    "MQ.AssignRoleRequest": "role username",
    "MQ.BatchAckUpdate": "queueName id",
    "MQ.BatchNackUpdate": "queueName ids",
    "MQ.ChangeCredentials": "username oldPassword newPassword",
    "MQ.CreateRoleRequest": "role",
    "MQ.Credentials": "username password",
    "MQ.DeleteQueueInfo": "queueName",
    "MQ.DeleteRoute": "queueName routeName",
    "MQ.MessageInfo": "routingKey data",
    "MQ.QueueInfo": "routingKey name size",
    "MQ.RequestMessageData": "queueName amount",
    "MQ.UnassignRoleRequest": "role username",
    "MQ.UserCreds": "username password",
    "MQ.UserInformation": "username",
    "sybline.v1.AddMemberRequest": "address expected_version",
    "sybline.v1.ApplyChangesRequest": "changes",
    "sybline.v1.ApplyUserRequest": "username owner",
    "sybline.v1.AssignRoleRequest": "username role",
    "sybline.v1.BindQueueRequest": "name routing_key",
    "sybline.v1.BindRequest": "exchange",
    "sybline.v1.CheckAccessRequest": "action",
    "sybline.v1.CountMessagesRequest": "name",
    "sybline.v1.CreateExchangeRequest": "name kind",
    "sybline.v1.ConfigureGroupsRequest": "name groups",
    "sybline.v1.ConfigureQueueRequest": "name",
    "sybline.v1.CreateQueueRequest": "name",
    "sybline.v1.CreateUserRequest": "username password",
    "sybline.v1.DeclareQueueRequest": "name",
    "sybline.v1.DefineQueueRequest": "name definition",
    "sybline.v1.DeleteExchangeRequest": "name",
    "sybline.v1.DeleteOwnedQueueRequest": "name expected_owner",
    "sybline.v1.DeletePolicyRequest": "name",
    "sybline.v1.DeleteQueueRequest": "name",
    "sybline.v1.DeleteReaderRequest": "name reader",
    "sybline.v1.DeleteRoleRequest": "name",
    "sybline.v1.DeleteUserRequest": "username",
    "sybline.v1.DeleteVhostRequest": "name",
    "sybline.v1.FetchMessagesRequest": "queue",
    "sybline.v1.FindMessagesRequest": "name",
    "sybline.v1.GetExchangeRequest": "name",
    "sybline.v1.GetQueueRequest": "name",
    "sybline.v1.IdentifyMemberRequest": "address",
    "sybline.v1.ListGroupExceptionsRequest": "name",
    "sybline.v1.ListGroupsRequest": "name",
    "sybline.v1.FindJobRunsRequest": "name",
    "sybline.v1.ConfigureScheduleRequest": "name schedule",
    "sybline.v1.ForgetScheduleRequest": "name schedule",
    "sybline.v1.RunScheduleRequest": "name schedule",
    "sybline.v1.ListReadersRequest": "name",
    "sybline.v1.DrainMemberRequest": "id",
    "sybline.v1.MayStopRequest": "id",
    "sybline.v1.DiscardLostMessagesRequest": "fingerprint",
    "sybline.v1.RecordBackupRequest": "id",
    "sybline.v1.PeekMessagesRequest": "name",
    "sybline.v1.PromoteMemberRequest": "id expected_version",
    "sybline.v1.PurgeMatchingRequest": "name",
    "sybline.v1.RunMatchingRequest": "name",
    "sybline.v1.RescheduleMessagesRequest": "name ids delay_ms",
    "sybline.v1.CancelMatchingRequest": "name filter",
    "sybline.v1.CancelByKeyRequest": "name unique_key",
    "sybline.v1.ClaimOrphanRequest": "name",
    "sybline.v1.StoreResultsRequest": "results",
    "sybline.v1.GetResultsRequest": "keys",
    "sybline.v1.ForgetResultsRequest": "keys",
    "sybline.v1.FreeKeyRequest": "name unique_key",
    "sybline.v1.PurgeQueueRequest": "name",
    "sybline.v1.PutPolicyRequest": "policy",
    "sybline.v1.PutRoleRequest": "name rights",
    "sybline.v1.PutVhostRequest": "name",
    "sybline.v1.RedriveMatchingRequest": "name filter",
    "sybline.v1.RedriveMessagesRequest": "name",
    "sybline.v1.ReleaseUserRequest": "username expected_owner",
    "sybline.v1.RemoveMemberRequest": "id expected_version",
    "sybline.v1.ReplayStreamRequest": "name target start",
    "sybline.v1.ResetReaderRequest": "name reader start",
    "sybline.v1.SetClaimRequest": "name",
    "sybline.v1.SetPasswordRequest": "username password",
    "sybline.v1.SetQueueAccessRequest": "name access",
    "sybline.v1.SetQueueOwnerRequest": "name owner",
    "sybline.v1.SetUserTagsRequest": "username",
    "sybline.v1.SetIdentitiesRequest": "username",
    "sybline.v1.SetPermissionsRequest": "username permissions",
    "sybline.v1.ClearPermissionsRequest": "username",
    "sybline.v1.SetTopicPermissionsRequest": "username permissions",
    "sybline.v1.ClearTopicPermissionsRequest": "username",
    "sybline.v1.TakeMessagesRequest": "expected_version",
    "sybline.v1.TrimStreamRequest": "name",
    "sybline.v1.UnassignRoleRequest": "username role",
    "sybline.v1.ChangeRolesRequest": "username",
    "sybline.v1.UnbindQueueRequest": "name routing_key",
    "sybline.v1.UnbindRequest": "exchange",
    "sybline.v1.UpdateExchangeRequest": "name alternate",
    "sybline.v1.UpdateMemberRequest": "id address expected_version",
    "sybline.v1.UpdateQueueRequest": "name limits",
}
# Examples for required fields, keyed by field name or by `Message.field`. Destructive calls have no examples, because a
# reader might send one unchanged.
_EXAMPLES: Final[Mapping[str, Any]] = {
    "results": [{"queue": "orders", "key": "job-7", "value": "b2s="}],
    "keys": ["job-7"],
    "schedule": "nightly",
    "fingerprint": "5f1c0e9a7b3d2c48",
    "reader": "billing",
    "changes": [{"bind_queue": {"name": "orders", "routing_key": "returns"}}],
    "start": "1h",
    "target": "orders-again",
    "AckUpdate.id": "AAAAAAAAAAAAAAAAAAAAAQ==",
    "BatchAckUpdate.id": ["AAAAAAAAAAAAAAAAAAAAAQ=="],
    "BatchNackUpdate.ids": ["AAAAAAAAAAAAAAAAAAAAAQ=="],
    "CreateRoleRequest.role": '{"role": "auditor", "actions": {"PeekQueue": "allow:*"}}',
    "DefineQueueRequest.definition": {"type": "quorum"},
    "PutRoleRequest.name": "auditor",
    "PutVhostRequest.name": "shop",
    "SetPermissionsRequest.permissions": {"configure": "^shop", "write": "^shop", "read": "^shop"},
    "SetTopicPermissionsRequest.permissions": {"exchange": "events", "write": "^shop", "read": ".*"},
    "access": {"producers": ["shop"], "consumers": ["role:CONSUMER"]},
    "action": "GetMessages",
    "address": "orders-3.orders:1111",
    "alternate": "unrouted",
    "amount": 10,
    "data": "aGVsbG8=",
    "exchange": "events",
    "expected_version": "4",
    "filter": {"job": "shop.send_invoice"},
    "groups": [{"group": "acme", "options": {"max_unacked": 10}}],
    "id": "2",
    "kind": "EXCHANGE_KIND_TOPIC",
    "limits": {"messages": 500_000},
    "name": "orders",
    "newPassword": "correct horse",
    "oldPassword": "battery staple",
    "options": {"message_ttl_ms": "60000"},
    "owner": {"name": "terraform"},
    "password": "battery staple",
    "policy": {"name": "short", "pattern": "^prices", "definition": '{"message-ttl": 60000}'},
    "queue": "orders",
    "queueName": "orders",
    "role": "CONSUMER",
    "rights": [{"action": "PeekQueue", "allow": ["*"]}],
    "routeName": "orders",
    "routingKey": "orders",
    "routing_key": "orders",
    "size": 100_000,
    "unique_key": "booking-7",
    "RescheduleMessagesRequest.ids": ["7340032"],
    "RescheduleMessagesRequest.delay_ms": "60000",
    "username": "shop",
}
_DELETING: Final = ("Clear", "Delete", "Release", "Remove", "UserInformation")  # Name prefixes of destructive requests.
_VHOST: Final = {
    "name": VHOST_KEY,
    "in": "header",
    "description": "The virtual host, percent-encoded. Default: the cluster's default one.",
    "schema": {"type": "string", "pattern": "^[!-~]+$"},
}
_ERROR: Final = {
    "type": "object",
    "properties": {name: {"type": "string"} for name in ("message", "reason", "field")},
    "required": ["message"],
}


DEFAULT_RESPONSE: Final = {
    "description": "Error",
    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Error"}}},
}


def describe_api(
    services: Mapping[str, ServiceDescriptor], prefix: str, *, without_session: Sequence[str]
) -> dict[str, Any]:
    """Return an OpenAPI document with every method as `POST <prefix>/<name>/<method>`.

    `without_session` names the methods that need no login.
    """
    schemas: dict[str, Any] = {"Error": _ERROR}
    paths = {
        f"{prefix}/{name}/{method.name}": {
            "post": {
                "operationId": f"{name}.{method.name}",
                "tags": [name],
                **({"security": []} if method.name in without_session else {}),
                **describe_body(
                    describe_message(method.input_type, schemas), is_required=method.input_type.full_name in _REQUIRED
                ),
                "responses": {
                    "200": {
                        "description": "Success",
                        "content": {"application/json": {"schema": _describe_response(method, schemas)}},
                    },
                    "default": DEFAULT_RESPONSE,
                },
            }
        }
        for name, service in services.items()
        for method in service.methods
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "Sybline", "version": "1"},
        "security": [{"token": []}, {"nameAndToken": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "nameAndToken": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "User name with a token or password",
                },
            },
        },
    }


def add_vhost_header(description: dict[str, Any]) -> None:
    """Add the header that selects a virtual host to every operation that needs a login."""
    description["components"]["parameters"] = {"vhost": _VHOST}
    for operations in description["paths"].values():
        for operation in operations.values():
            if operation.get("security") != []:
                operation["parameters"] = [*operation.get("parameters", ()), {"$ref": "#/components/parameters/vhost"}]


def describe_body(schema: Mapping[str, Any], *, is_required: bool) -> dict[str, Any]:
    """Return the `requestBody` entry of an operation."""
    return {"requestBody": {"required": is_required, "content": {"application/json": {"schema": schema}}}}


def _describe_response(method: Any, schemas: dict[str, Any]) -> Mapping[str, Any]:
    """Return a method's response schema. For Login, add the token, which gRPC sends as metadata."""
    schema = describe_message(method.output_type, schemas)
    if method.name != "Login":
        return schema
    shown = schemas[method.output_type.full_name]
    return {**shown, "properties": {**shown["properties"], "token": {"type": "string"}}, "required": ["token"]}


def describe_message(message: Any, schemas: dict[str, Any]) -> dict[str, str]:
    """Add the schemas of a message and of its nested messages, and return a reference to it."""
    if message.full_name not in schemas:
        schemas[message.full_name] = {}  # Reserve the name first, because messages may be recursive.
        required = _REQUIRED.get(message.full_name, "").split()
        properties = {field.name: _field_schema(field, schemas) for field in message.fields}
        for name in required:
            properties[name] = {**properties[name], **_required_field_schema(message, message.fields_by_name[name])}
        schemas[message.full_name] = {"type": "object", "properties": properties, "additionalProperties": False}
        if required:
            schemas[message.full_name]["required"] = required
    return {"$ref": f"#/components/schemas/{message.full_name}"}


def _required_field_schema(message: Descriptor, field: Any) -> Mapping[str, Any]:
    """Return the OpenAPI constraints and an example for a required field.

    The constraints exclude empty and zero values where protobuf cannot distinguish them from an omitted field.
    """
    is_text = field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)
    described: dict[str, Any] = {}
    if field.is_repeated:
        described["minItems"] = 1
    elif field.enum_type is not None:
        described["enum"] = [value.name for value in field.enum_type.values if value.number]
    elif is_text and not field.has_presence:
        described["minLength"] = 1
    elif not field.has_presence:
        described |= {"minimum": 1} if field.type == FieldDescriptor.TYPE_UINT32 else {"pattern": "^0*[1-9][0-9]*$"}
    if not message.name.startswith(_DELETING):
        example = _EXAMPLES.get(f"{message.name}.{field.name}")
        described["examples"] = [_EXAMPLES[field.name] if example is None else example]
    return described


def _field_schema(field: Any, schemas: dict[str, Any]) -> Mapping[str, Any]:
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        value = field.message_type.fields_by_name["value"]
        return {"type": "object", "additionalProperties": _value_schema(value, schemas)}
    one = _value_schema(field, schemas)
    return {"type": "array", "items": one} if field.is_repeated else one


def _value_schema(field: Any, schemas: dict[str, Any]) -> Mapping[str, Any]:
    if field.message_type is not None:
        return describe_message(field.message_type, schemas)
    if field.enum_type is not None:
        return {"type": "string", "enum": [value.name for value in field.enum_type.values]}
    return _TYPES[field.type]
