from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ChannelMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHANNEL_MODE_UNSPECIFIED: _ClassVar[ChannelMode]
    CHANNEL_MODE_CONFIRM: _ClassVar[ChannelMode]
    CHANNEL_MODE_TRANSACTION: _ClassVar[ChannelMode]
CHANNEL_MODE_UNSPECIFIED: ChannelMode
CHANNEL_MODE_CONFIRM: ChannelMode
CHANNEL_MODE_TRANSACTION: ChannelMode

class WhoAmIRequest(_message.Message):
    __slots__ = ("checks", "with_denied")
    CHECKS_FIELD_NUMBER: _ClassVar[int]
    WITH_DENIED_FIELD_NUMBER: _ClassVar[int]
    checks: _containers.RepeatedCompositeFieldContainer[CheckAccessRequest]
    with_denied: bool
    def __init__(self, checks: _Optional[_Iterable[_Union[CheckAccessRequest, _Mapping]]] = ..., with_denied: _Optional[bool] = ...) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("username", "roles", "rights", "token_ends_in_ms", "session", "cluster_id", "vhost", "tags", "permissions", "topic_permissions", "denied", "verdicts")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_ENDS_IN_MS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    DENIED_FIELD_NUMBER: _ClassVar[int]
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    username: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    rights: _containers.RepeatedCompositeFieldContainer[Right]
    token_ends_in_ms: int
    session: str
    cluster_id: str
    vhost: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    permissions: Permissions
    topic_permissions: _containers.RepeatedCompositeFieldContainer[TopicPermissions]
    denied: _containers.RepeatedScalarFieldContainer[str]
    verdicts: _containers.RepeatedScalarFieldContainer[bool]
    def __init__(self, username: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., rights: _Optional[_Iterable[_Union[Right, _Mapping]]] = ..., token_ends_in_ms: _Optional[int] = ..., session: _Optional[str] = ..., cluster_id: _Optional[str] = ..., vhost: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., permissions: _Optional[_Union[Permissions, _Mapping]] = ..., topic_permissions: _Optional[_Iterable[_Union[TopicPermissions, _Mapping]]] = ..., denied: _Optional[_Iterable[str]] = ..., verdicts: _Optional[_Iterable[bool]] = ...) -> None: ...

class Right(_message.Message):
    __slots__ = ("action", "allow", "deny")
    ACTION_FIELD_NUMBER: _ClassVar[int]
    ALLOW_FIELD_NUMBER: _ClassVar[int]
    DENY_FIELD_NUMBER: _ClassVar[int]
    action: str
    allow: _containers.RepeatedScalarFieldContainer[str]
    deny: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, action: _Optional[str] = ..., allow: _Optional[_Iterable[str]] = ..., deny: _Optional[_Iterable[str]] = ...) -> None: ...

class RenewSessionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RenewSessionResponse(_message.Message):
    __slots__ = ("token_ends_in_ms",)
    TOKEN_ENDS_IN_MS_FIELD_NUMBER: _ClassVar[int]
    token_ends_in_ms: int
    def __init__(self, token_ends_in_ms: _Optional[int] = ...) -> None: ...

class CheckAccessRequest(_message.Message):
    __slots__ = ("username", "action", "entity", "target", "amqp")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    ENTITY_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    AMQP_FIELD_NUMBER: _ClassVar[int]
    username: str
    action: str
    entity: str
    target: str
    amqp: bool
    def __init__(self, username: _Optional[str] = ..., action: _Optional[str] = ..., entity: _Optional[str] = ..., target: _Optional[str] = ..., amqp: _Optional[bool] = ...) -> None: ...

class CheckAccessResponse(_message.Message):
    __slots__ = ("allowed", "text", "target", "amqp")
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    AMQP_FIELD_NUMBER: _ClassVar[int]
    allowed: bool
    text: str
    target: str
    amqp: bool
    def __init__(self, allowed: _Optional[bool] = ..., text: _Optional[str] = ..., target: _Optional[str] = ..., amqp: _Optional[bool] = ...) -> None: ...

class User(_message.Message):
    __slots__ = ("name", "roles", "sessions", "password_hash", "owner", "password_version", "previous_password_until_ms", "tags", "vhosts", "permissions", "topic_permissions", "inactive_tags", "identities")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_HASH_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_VERSION_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_PASSWORD_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    VHOSTS_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    INACTIVE_TAGS_FIELD_NUMBER: _ClassVar[int]
    IDENTITIES_FIELD_NUMBER: _ClassVar[int]
    name: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    sessions: int
    password_hash: str
    owner: Owner
    password_version: str
    previous_password_until_ms: int
    tags: _containers.RepeatedScalarFieldContainer[str]
    vhosts: _containers.RepeatedScalarFieldContainer[str]
    permissions: Permissions
    topic_permissions: _containers.RepeatedCompositeFieldContainer[TopicPermissions]
    inactive_tags: _containers.RepeatedScalarFieldContainer[str]
    identities: _containers.RepeatedCompositeFieldContainer[Identity]
    def __init__(self, name: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., sessions: _Optional[int] = ..., password_hash: _Optional[str] = ..., owner: _Optional[_Union[Owner, _Mapping]] = ..., password_version: _Optional[str] = ..., previous_password_until_ms: _Optional[int] = ..., tags: _Optional[_Iterable[str]] = ..., vhosts: _Optional[_Iterable[str]] = ..., permissions: _Optional[_Union[Permissions, _Mapping]] = ..., topic_permissions: _Optional[_Iterable[_Union[TopicPermissions, _Mapping]]] = ..., inactive_tags: _Optional[_Iterable[str]] = ..., identities: _Optional[_Iterable[_Union[Identity, _Mapping]]] = ...) -> None: ...

class Identity(_message.Message):
    __slots__ = ("issuer", "subject")
    ISSUER_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    issuer: str
    subject: str
    def __init__(self, issuer: _Optional[str] = ..., subject: _Optional[str] = ...) -> None: ...

class SetIdentitiesRequest(_message.Message):
    __slots__ = ("username", "identities")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITIES_FIELD_NUMBER: _ClassVar[int]
    username: str
    identities: _containers.RepeatedCompositeFieldContainer[Identity]
    def __init__(self, username: _Optional[str] = ..., identities: _Optional[_Iterable[_Union[Identity, _Mapping]]] = ...) -> None: ...

class SetIdentitiesResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ExplainTokenRequest(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: str
    def __init__(self, token: _Optional[str] = ...) -> None: ...

class ExplainTokenResponse(_message.Message):
    __slots__ = ("accepted", "reason", "identity", "username", "expires_in_ms", "tags", "vhosts", "scopes", "ignored")
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    VHOSTS_FIELD_NUMBER: _ClassVar[int]
    SCOPES_FIELD_NUMBER: _ClassVar[int]
    IGNORED_FIELD_NUMBER: _ClassVar[int]
    accepted: bool
    reason: str
    identity: Identity
    username: str
    expires_in_ms: int
    tags: _containers.RepeatedScalarFieldContainer[str]
    vhosts: _containers.RepeatedCompositeFieldContainer[VhostAccess]
    scopes: _containers.RepeatedScalarFieldContainer[str]
    ignored: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, accepted: _Optional[bool] = ..., reason: _Optional[str] = ..., identity: _Optional[_Union[Identity, _Mapping]] = ..., username: _Optional[str] = ..., expires_in_ms: _Optional[int] = ..., tags: _Optional[_Iterable[str]] = ..., vhosts: _Optional[_Iterable[_Union[VhostAccess, _Mapping]]] = ..., scopes: _Optional[_Iterable[str]] = ..., ignored: _Optional[_Iterable[str]] = ...) -> None: ...

class VhostAccess(_message.Message):
    __slots__ = ("vhost", "roles", "permissions", "topic_permissions", "allowed")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    permissions: Permissions
    topic_permissions: _containers.RepeatedCompositeFieldContainer[TopicPermissions]
    allowed: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, vhost: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., permissions: _Optional[_Union[Permissions, _Mapping]] = ..., topic_permissions: _Optional[_Iterable[_Union[TopicPermissions, _Mapping]]] = ..., allowed: _Optional[_Iterable[str]] = ...) -> None: ...

class Owner(_message.Message):
    __slots__ = ("name", "data")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    name: str
    data: str
    def __init__(self, name: _Optional[str] = ..., data: _Optional[str] = ...) -> None: ...

class ApplyUserRequest(_message.Message):
    __slots__ = ("username", "owner", "expected_owner", "rights", "roles", "password", "password_version", "grace_ms", "identities")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OWNER_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_VERSION_FIELD_NUMBER: _ClassVar[int]
    GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    IDENTITIES_FIELD_NUMBER: _ClassVar[int]
    username: str
    owner: Owner
    expected_owner: str
    rights: _containers.RepeatedCompositeFieldContainer[Right]
    roles: _containers.RepeatedScalarFieldContainer[str]
    password: str
    password_version: str
    grace_ms: int
    identities: _containers.RepeatedCompositeFieldContainer[Identity]
    def __init__(self, username: _Optional[str] = ..., owner: _Optional[_Union[Owner, _Mapping]] = ..., expected_owner: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[Right, _Mapping]]] = ..., roles: _Optional[_Iterable[str]] = ..., password: _Optional[str] = ..., password_version: _Optional[str] = ..., grace_ms: _Optional[int] = ..., identities: _Optional[_Iterable[_Union[Identity, _Mapping]]] = ...) -> None: ...

class ApplyUserResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ReleaseUserRequest(_message.Message):
    __slots__ = ("username", "expected_owner", "delete")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OWNER_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    username: str
    expected_owner: str
    delete: bool
    def __init__(self, username: _Optional[str] = ..., expected_owner: _Optional[str] = ..., delete: _Optional[bool] = ...) -> None: ...

class ReleaseUserResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListUsersRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token", "password_hashes")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_HASHES_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    password_hashes: bool
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., password_hashes: _Optional[bool] = ...) -> None: ...

class ListUsersResponse(_message.Message):
    __slots__ = ("users", "next_page_token", "total", "pepper_ids")
    USERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    PEPPER_IDS_FIELD_NUMBER: _ClassVar[int]
    users: _containers.RepeatedCompositeFieldContainer[User]
    next_page_token: str
    total: int
    pepper_ids: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, users: _Optional[_Iterable[_Union[User, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ..., pepper_ids: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateUserRequest(_message.Message):
    __slots__ = ("username", "password", "roles", "password_hash", "without_password", "new_role")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_HASH_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_PASSWORD_FIELD_NUMBER: _ClassVar[int]
    NEW_ROLE_FIELD_NUMBER: _ClassVar[int]
    username: str
    password: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    password_hash: str
    without_password: bool
    new_role: NewRole
    def __init__(self, username: _Optional[str] = ..., password: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., password_hash: _Optional[str] = ..., without_password: _Optional[bool] = ..., new_role: _Optional[_Union[NewRole, _Mapping]] = ...) -> None: ...

class NewRole(_message.Message):
    __slots__ = ("name", "rights")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedCompositeFieldContainer[Right]
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[Right, _Mapping]]] = ...) -> None: ...

class CreateUserResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DeleteUserRequest(_message.Message):
    __slots__ = ("username", "with_personal_roles")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    WITH_PERSONAL_ROLES_FIELD_NUMBER: _ClassVar[int]
    username: str
    with_personal_roles: bool
    def __init__(self, username: _Optional[str] = ..., with_personal_roles: _Optional[bool] = ...) -> None: ...

class DeleteUserResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AssignRoleRequest(_message.Message):
    __slots__ = ("username", "role", "new_role")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    NEW_ROLE_FIELD_NUMBER: _ClassVar[int]
    username: str
    role: str
    new_role: NewRole
    def __init__(self, username: _Optional[str] = ..., role: _Optional[str] = ..., new_role: _Optional[_Union[NewRole, _Mapping]] = ...) -> None: ...

class AssignRoleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class UnassignRoleRequest(_message.Message):
    __slots__ = ("username", "role")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    username: str
    role: str
    def __init__(self, username: _Optional[str] = ..., role: _Optional[str] = ...) -> None: ...

class UnassignRoleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ChangeRolesRequest(_message.Message):
    __slots__ = ("username", "assign", "unassign")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ASSIGN_FIELD_NUMBER: _ClassVar[int]
    UNASSIGN_FIELD_NUMBER: _ClassVar[int]
    username: str
    assign: _containers.RepeatedScalarFieldContainer[str]
    unassign: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, username: _Optional[str] = ..., assign: _Optional[_Iterable[str]] = ..., unassign: _Optional[_Iterable[str]] = ...) -> None: ...

class ChangeRolesResponse(_message.Message):
    __slots__ = ("roles",)
    ROLES_FIELD_NUMBER: _ClassVar[int]
    roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, roles: _Optional[_Iterable[str]] = ...) -> None: ...

class SetUserTagsRequest(_message.Message):
    __slots__ = ("username", "tags")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    username: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, username: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ...) -> None: ...

class SetUserTagsResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Permissions(_message.Message):
    __slots__ = ("configure", "write", "read")
    CONFIGURE_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    configure: str
    write: str
    read: str
    def __init__(self, configure: _Optional[str] = ..., write: _Optional[str] = ..., read: _Optional[str] = ...) -> None: ...

class TopicPermissions(_message.Message):
    __slots__ = ("exchange", "write", "read")
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    WRITE_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    exchange: str
    write: str
    read: str
    def __init__(self, exchange: _Optional[str] = ..., write: _Optional[str] = ..., read: _Optional[str] = ...) -> None: ...

class SetPermissionsRequest(_message.Message):
    __slots__ = ("username", "permissions", "keep_roles")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    KEEP_ROLES_FIELD_NUMBER: _ClassVar[int]
    username: str
    permissions: Permissions
    keep_roles: bool
    def __init__(self, username: _Optional[str] = ..., permissions: _Optional[_Union[Permissions, _Mapping]] = ..., keep_roles: _Optional[bool] = ...) -> None: ...

class SetPermissionsResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClearPermissionsRequest(_message.Message):
    __slots__ = ("username", "keep_roles")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    KEEP_ROLES_FIELD_NUMBER: _ClassVar[int]
    username: str
    keep_roles: bool
    def __init__(self, username: _Optional[str] = ..., keep_roles: _Optional[bool] = ...) -> None: ...

class ClearPermissionsResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class SetTopicPermissionsRequest(_message.Message):
    __slots__ = ("username", "permissions")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PERMISSIONS_FIELD_NUMBER: _ClassVar[int]
    username: str
    permissions: TopicPermissions
    def __init__(self, username: _Optional[str] = ..., permissions: _Optional[_Union[TopicPermissions, _Mapping]] = ...) -> None: ...

class SetTopicPermissionsResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClearTopicPermissionsRequest(_message.Message):
    __slots__ = ("username", "exchange")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    username: str
    exchange: str
    def __init__(self, username: _Optional[str] = ..., exchange: _Optional[str] = ...) -> None: ...

class ClearTopicPermissionsResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class Role(_message.Message):
    __slots__ = ("name", "built_in", "rights", "users", "expressions")
    NAME_FIELD_NUMBER: _ClassVar[int]
    BUILT_IN_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    EXPRESSIONS_FIELD_NUMBER: _ClassVar[int]
    name: str
    built_in: bool
    rights: _containers.RepeatedCompositeFieldContainer[Right]
    users: int
    expressions: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., built_in: _Optional[bool] = ..., rights: _Optional[_Iterable[_Union[Right, _Mapping]]] = ..., users: _Optional[int] = ..., expressions: _Optional[_Iterable[str]] = ...) -> None: ...

class ListRolesRequest(_message.Message):
    __slots__ = ("prefix", "page_size", "page_token")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    prefix: str
    page_size: int
    page_token: str
    def __init__(self, prefix: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListRolesResponse(_message.Message):
    __slots__ = ("roles", "next_page_token", "total")
    ROLES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    roles: _containers.RepeatedCompositeFieldContainer[Role]
    next_page_token: str
    total: int
    def __init__(self, roles: _Optional[_Iterable[_Union[Role, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class PutRoleRequest(_message.Message):
    __slots__ = ("name", "rights", "expressions", "create_only", "previous")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    EXPRESSIONS_FIELD_NUMBER: _ClassVar[int]
    CREATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: _containers.RepeatedCompositeFieldContainer[Right]
    expressions: _containers.RepeatedScalarFieldContainer[str]
    create_only: bool
    previous: Role
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Iterable[_Union[Right, _Mapping]]] = ..., expressions: _Optional[_Iterable[str]] = ..., create_only: _Optional[bool] = ..., previous: _Optional[_Union[Role, _Mapping]] = ...) -> None: ...

class PutRoleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DeleteRoleRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteRoleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Session(_message.Message):
    __slots__ = ("id", "username", "ends_in_ms", "used_ms_ago", "held", "connection")
    ID_FIELD_NUMBER: _ClassVar[int]
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ENDS_IN_MS_FIELD_NUMBER: _ClassVar[int]
    USED_MS_AGO_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    CONNECTION_FIELD_NUMBER: _ClassVar[int]
    id: str
    username: str
    ends_in_ms: int
    used_ms_ago: int
    held: _containers.RepeatedCompositeFieldContainer[HeldMessages]
    connection: Connection
    def __init__(self, id: _Optional[str] = ..., username: _Optional[str] = ..., ends_in_ms: _Optional[int] = ..., used_ms_ago: _Optional[int] = ..., held: _Optional[_Iterable[_Union[HeldMessages, _Mapping]]] = ..., connection: _Optional[_Union[Connection, _Mapping]] = ...) -> None: ...

class Connection(_message.Message):
    __slots__ = ("session", "protocol", "address", "client_name", "member", "vhost", "channel_count", "channels")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    CHANNEL_COUNT_FIELD_NUMBER: _ClassVar[int]
    CHANNELS_FIELD_NUMBER: _ClassVar[int]
    session: str
    protocol: str
    address: str
    client_name: str
    member: str
    vhost: str
    channel_count: int
    channels: _containers.RepeatedCompositeFieldContainer[Channel]
    def __init__(self, session: _Optional[str] = ..., protocol: _Optional[str] = ..., address: _Optional[str] = ..., client_name: _Optional[str] = ..., member: _Optional[str] = ..., vhost: _Optional[str] = ..., channel_count: _Optional[int] = ..., channels: _Optional[_Iterable[_Union[Channel, _Mapping]]] = ...) -> None: ...

class Channel(_message.Message):
    __slots__ = ("number", "prefetch", "shared_prefetch", "mode", "consumers", "unacked")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    PREFETCH_FIELD_NUMBER: _ClassVar[int]
    SHARED_PREFETCH_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    UNACKED_FIELD_NUMBER: _ClassVar[int]
    number: int
    prefetch: int
    shared_prefetch: int
    mode: ChannelMode
    consumers: int
    unacked: int
    def __init__(self, number: _Optional[int] = ..., prefetch: _Optional[int] = ..., shared_prefetch: _Optional[int] = ..., mode: _Optional[_Union[ChannelMode, str]] = ..., consumers: _Optional[int] = ..., unacked: _Optional[int] = ...) -> None: ...

class HeldMessages(_message.Message):
    __slots__ = ("queue", "messages", "held_ms", "vhost")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    VHOST_FIELD_NUMBER: _ClassVar[int]
    queue: str
    messages: int
    held_ms: int
    vhost: str
    def __init__(self, queue: _Optional[str] = ..., messages: _Optional[int] = ..., held_ms: _Optional[int] = ..., vhost: _Optional[str] = ...) -> None: ...

class ListSessionsRequest(_message.Message):
    __slots__ = ("username", "page_size", "page_token", "with_channels", "all_vhosts")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_CHANNELS_FIELD_NUMBER: _ClassVar[int]
    ALL_VHOSTS_FIELD_NUMBER: _ClassVar[int]
    username: str
    page_size: int
    page_token: str
    with_channels: bool
    all_vhosts: bool
    def __init__(self, username: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., with_channels: _Optional[bool] = ..., all_vhosts: _Optional[bool] = ...) -> None: ...

class ListSessionsResponse(_message.Message):
    __slots__ = ("sessions", "next_page_token", "total")
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    sessions: _containers.RepeatedCompositeFieldContainer[Session]
    next_page_token: str
    total: int
    def __init__(self, sessions: _Optional[_Iterable[_Union[Session, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., total: _Optional[int] = ...) -> None: ...

class EndSessionsRequest(_message.Message):
    __slots__ = ("username", "id")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    username: str
    id: str
    def __init__(self, username: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class EndSessionsResponse(_message.Message):
    __slots__ = ("ended",)
    ENDED_FIELD_NUMBER: _ClassVar[int]
    ended: int
    def __init__(self, ended: _Optional[int] = ...) -> None: ...
