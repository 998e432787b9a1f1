from sybline.v1 import accounts_pb2 as _accounts_pb2
from sybline.v1 import exchanges_pb2 as _exchanges_pb2
from sybline.v1 import queues_pb2 as _queues_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class VhostLimits(_message.Message):
    __slots__ = ("max_connections", "max_queues", "max_bytes", "max_share")
    MAX_CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    MAX_QUEUES_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_SHARE_FIELD_NUMBER: _ClassVar[int]
    max_connections: int
    max_queues: int
    max_bytes: int
    max_share: int
    def __init__(self, max_connections: _Optional[int] = ..., max_queues: _Optional[int] = ..., max_bytes: _Optional[int] = ..., max_share: _Optional[int] = ...) -> None: ...

class Vhost(_message.Message):
    __slots__ = ("name", "is_default", "description", "tags", "default_queue_type", "limits", "connections", "queues", "bytes", "share")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_DEFAULT_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_QUEUE_TYPE_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    name: str
    is_default: bool
    description: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    default_queue_type: str
    limits: VhostLimits
    connections: int
    queues: int
    bytes: int
    share: int
    def __init__(self, name: _Optional[str] = ..., is_default: _Optional[bool] = ..., description: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., default_queue_type: _Optional[str] = ..., limits: _Optional[_Union[VhostLimits, _Mapping]] = ..., connections: _Optional[int] = ..., queues: _Optional[int] = ..., bytes: _Optional[int] = ..., share: _Optional[int] = ...) -> None: ...

class ListVhostsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListVhostsResponse(_message.Message):
    __slots__ = ("vhosts",)
    VHOSTS_FIELD_NUMBER: _ClassVar[int]
    vhosts: _containers.RepeatedCompositeFieldContainer[Vhost]
    def __init__(self, vhosts: _Optional[_Iterable[_Union[Vhost, _Mapping]]] = ...) -> None: ...

class PutVhostRequest(_message.Message):
    __slots__ = ("name", "description", "tags", "default_queue_type", "limits")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_QUEUE_TYPE_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    name: str
    description: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    default_queue_type: str
    limits: VhostLimits
    def __init__(self, name: _Optional[str] = ..., description: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., default_queue_type: _Optional[str] = ..., limits: _Optional[_Union[VhostLimits, _Mapping]] = ...) -> None: ...

class PutVhostResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DeleteVhostRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteVhostResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...

class Policy(_message.Message):
    __slots__ = ("name", "pattern", "apply_to", "priority", "definition", "operator")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    APPLY_TO_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    name: str
    pattern: str
    apply_to: str
    priority: int
    definition: str
    operator: bool
    def __init__(self, name: _Optional[str] = ..., pattern: _Optional[str] = ..., apply_to: _Optional[str] = ..., priority: _Optional[int] = ..., definition: _Optional[str] = ..., operator: _Optional[bool] = ...) -> None: ...

class ListPoliciesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListPoliciesResponse(_message.Message):
    __slots__ = ("policies",)
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    policies: _containers.RepeatedCompositeFieldContainer[Policy]
    def __init__(self, policies: _Optional[_Iterable[_Union[Policy, _Mapping]]] = ...) -> None: ...

class PutPolicyRequest(_message.Message):
    __slots__ = ("policy",)
    POLICY_FIELD_NUMBER: _ClassVar[int]
    policy: Policy
    def __init__(self, policy: _Optional[_Union[Policy, _Mapping]] = ...) -> None: ...

class PutPolicyResponse(_message.Message):
    __slots__ = ("pending",)
    PENDING_FIELD_NUMBER: _ClassVar[int]
    pending: bool
    def __init__(self, pending: _Optional[bool] = ...) -> None: ...

class DeletePolicyRequest(_message.Message):
    __slots__ = ("name", "operator")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    name: str
    operator: bool
    def __init__(self, name: _Optional[str] = ..., operator: _Optional[bool] = ...) -> None: ...

class DeletePolicyResponse(_message.Message):
    __slots__ = ("unchanged", "pending")
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    pending: bool
    def __init__(self, unchanged: _Optional[bool] = ..., pending: _Optional[bool] = ...) -> None: ...

class Claim(_message.Message):
    __slots__ = ("name", "owner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: _accounts_pb2.Owner
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[_Union[_accounts_pb2.Owner, _Mapping]] = ...) -> None: ...

class ListClaimsRequest(_message.Message):
    __slots__ = ("page_size", "page_token")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListClaimsResponse(_message.Message):
    __slots__ = ("claims", "next_page_token")
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    claims: _containers.RepeatedCompositeFieldContainer[Claim]
    next_page_token: str
    def __init__(self, claims: _Optional[_Iterable[_Union[Claim, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class SetClaimRequest(_message.Message):
    __slots__ = ("name", "owner", "expected_owner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OWNER_FIELD_NUMBER: _ClassVar[int]
    name: str
    owner: _accounts_pb2.Owner
    expected_owner: str
    def __init__(self, name: _Optional[str] = ..., owner: _Optional[_Union[_accounts_pb2.Owner, _Mapping]] = ..., expected_owner: _Optional[str] = ...) -> None: ...

class SetClaimResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopologyChange(_message.Message):
    __slots__ = ("put_policy", "delete_policy", "define_queue", "configure_queue", "update_queue", "set_queue_access", "bind_queue", "update_exchange", "bind", "unbind", "unbind_queue")
    PUT_POLICY_FIELD_NUMBER: _ClassVar[int]
    DELETE_POLICY_FIELD_NUMBER: _ClassVar[int]
    DEFINE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    CONFIGURE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    SET_QUEUE_ACCESS_FIELD_NUMBER: _ClassVar[int]
    BIND_QUEUE_FIELD_NUMBER: _ClassVar[int]
    UPDATE_EXCHANGE_FIELD_NUMBER: _ClassVar[int]
    BIND_FIELD_NUMBER: _ClassVar[int]
    UNBIND_FIELD_NUMBER: _ClassVar[int]
    UNBIND_QUEUE_FIELD_NUMBER: _ClassVar[int]
    put_policy: PutPolicyRequest
    delete_policy: DeletePolicyRequest
    define_queue: _queues_pb2.DefineQueueRequest
    configure_queue: _queues_pb2.ConfigureQueueRequest
    update_queue: _queues_pb2.UpdateQueueRequest
    set_queue_access: _queues_pb2.SetQueueAccessRequest
    bind_queue: _queues_pb2.BindQueueRequest
    update_exchange: _exchanges_pb2.UpdateExchangeRequest
    bind: _exchanges_pb2.BindRequest
    unbind: _exchanges_pb2.UnbindRequest
    unbind_queue: _queues_pb2.UnbindQueueRequest
    def __init__(self, put_policy: _Optional[_Union[PutPolicyRequest, _Mapping]] = ..., delete_policy: _Optional[_Union[DeletePolicyRequest, _Mapping]] = ..., define_queue: _Optional[_Union[_queues_pb2.DefineQueueRequest, _Mapping]] = ..., configure_queue: _Optional[_Union[_queues_pb2.ConfigureQueueRequest, _Mapping]] = ..., update_queue: _Optional[_Union[_queues_pb2.UpdateQueueRequest, _Mapping]] = ..., set_queue_access: _Optional[_Union[_queues_pb2.SetQueueAccessRequest, _Mapping]] = ..., bind_queue: _Optional[_Union[_queues_pb2.BindQueueRequest, _Mapping]] = ..., update_exchange: _Optional[_Union[_exchanges_pb2.UpdateExchangeRequest, _Mapping]] = ..., bind: _Optional[_Union[_exchanges_pb2.BindRequest, _Mapping]] = ..., unbind: _Optional[_Union[_exchanges_pb2.UnbindRequest, _Mapping]] = ..., unbind_queue: _Optional[_Union[_queues_pb2.UnbindQueueRequest, _Mapping]] = ...) -> None: ...

class ApplyChangesRequest(_message.Message):
    __slots__ = ("changes", "dry_run")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[TopologyChange]
    dry_run: bool
    def __init__(self, changes: _Optional[_Iterable[_Union[TopologyChange, _Mapping]]] = ..., dry_run: _Optional[bool] = ...) -> None: ...

class ApplyChangesResponse(_message.Message):
    __slots__ = ("policies", "losses", "lost_messages")
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    LOSSES_FIELD_NUMBER: _ClassVar[int]
    LOST_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    policies: _containers.RepeatedCompositeFieldContainer[PolicyQueues]
    losses: _containers.RepeatedCompositeFieldContainer[ExpectedLoss]
    lost_messages: int
    def __init__(self, policies: _Optional[_Iterable[_Union[PolicyQueues, _Mapping]]] = ..., losses: _Optional[_Iterable[_Union[ExpectedLoss, _Mapping]]] = ..., lost_messages: _Optional[int] = ...) -> None: ...

class PolicyQueues(_message.Message):
    __slots__ = ("name", "operator", "queues", "total", "text")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    name: str
    operator: bool
    queues: _containers.RepeatedScalarFieldContainer[str]
    total: int
    text: str
    def __init__(self, name: _Optional[str] = ..., operator: _Optional[bool] = ..., queues: _Optional[_Iterable[str]] = ..., total: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...

class ExpectedLoss(_message.Message):
    __slots__ = ("queue", "cause", "messages", "text")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    queue: str
    cause: str
    messages: int
    text: str
    def __init__(self, queue: _Optional[str] = ..., cause: _Optional[str] = ..., messages: _Optional[int] = ..., text: _Optional[str] = ...) -> None: ...
