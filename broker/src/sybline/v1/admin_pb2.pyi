from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MemberRole(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MEMBER_ROLE_UNSPECIFIED: _ClassVar[MemberRole]
    MEMBER_ROLE_VOTER: _ClassVar[MemberRole]
    MEMBER_ROLE_LEARNER: _ClassVar[MemberRole]

class RaftRole(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RAFT_ROLE_UNSPECIFIED: _ClassVar[RaftRole]
    RAFT_ROLE_FOLLOWER: _ClassVar[RaftRole]
    RAFT_ROLE_CANDIDATE: _ClassVar[RaftRole]
    RAFT_ROLE_LEADER: _ClassVar[RaftRole]

class StopReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STOP_REASON_UNSPECIFIED: _ClassVar[StopReason]
    STOP_REASON_ALLOWED: _ClassVar[StopReason]
    STOP_REASON_VIEW_UNCONFIRMED: _ClassVar[StopReason]
    STOP_REASON_VIEW_STALE: _ClassVar[StopReason]
    STOP_REASON_VIEW_INCOMPLETE: _ClassVar[StopReason]
    STOP_REASON_UNKNOWN_MEMBER: _ClassVar[StopReason]
    STOP_REASON_CHANGE_PENDING: _ClassVar[StopReason]
    STOP_REASON_ONLY_VOTER: _ClassVar[StopReason]
    STOP_REASON_LEADS: _ClassVar[StopReason]
    STOP_REASON_TOO_FEW_HEALTHY: _ClassVar[StopReason]

class SettingSource(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SETTING_SOURCE_UNSPECIFIED: _ClassVar[SettingSource]
    SETTING_SOURCE_MEMBER: _ClassVar[SettingSource]
    SETTING_SOURCE_LEADER: _ClassVar[SettingSource]
    SETTING_SOURCE_ADMINISTRATOR: _ClassVar[SettingSource]
MEMBER_ROLE_UNSPECIFIED: MemberRole
MEMBER_ROLE_VOTER: MemberRole
MEMBER_ROLE_LEARNER: MemberRole
RAFT_ROLE_UNSPECIFIED: RaftRole
RAFT_ROLE_FOLLOWER: RaftRole
RAFT_ROLE_CANDIDATE: RaftRole
RAFT_ROLE_LEADER: RaftRole
STOP_REASON_UNSPECIFIED: StopReason
STOP_REASON_ALLOWED: StopReason
STOP_REASON_VIEW_UNCONFIRMED: StopReason
STOP_REASON_VIEW_STALE: StopReason
STOP_REASON_VIEW_INCOMPLETE: StopReason
STOP_REASON_UNKNOWN_MEMBER: StopReason
STOP_REASON_CHANGE_PENDING: StopReason
STOP_REASON_ONLY_VOTER: StopReason
STOP_REASON_LEADS: StopReason
STOP_REASON_TOO_FEW_HEALTHY: StopReason
SETTING_SOURCE_UNSPECIFIED: SettingSource
SETTING_SOURCE_MEMBER: SettingSource
SETTING_SOURCE_LEADER: SettingSource
SETTING_SOURCE_ADMINISTRATOR: SettingSource

class Member(_message.Message):
    __slots__ = ("id", "name", "address", "role")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    address: str
    role: MemberRole
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., address: _Optional[str] = ..., role: _Optional[_Union[MemberRole, str]] = ...) -> None: ...

class Configuration(_message.Message):
    __slots__ = ("version", "cluster_uid", "members", "voters_awaited")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_UID_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    VOTERS_AWAITED_FIELD_NUMBER: _ClassVar[int]
    version: int
    cluster_uid: int
    members: _containers.RepeatedCompositeFieldContainer[Member]
    voters_awaited: int
    def __init__(self, version: _Optional[int] = ..., cluster_uid: _Optional[int] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., voters_awaited: _Optional[int] = ...) -> None: ...

class MemberView(_message.Message):
    __slots__ = ("member", "leads", "connected", "match_index", "lag_entries", "heard_age_ms", "healthy", "caught_up", "known_state_version", "unhealthy_because", "integrity", "alarms")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAG_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    HEARD_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    HEALTHY_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    KNOWN_STATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    INTEGRITY_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    member: Member
    leads: bool
    connected: bool
    match_index: int
    lag_entries: int
    heard_age_ms: int
    healthy: bool
    caught_up: bool
    known_state_version: int
    unhealthy_because: str
    integrity: MemberIntegrity
    alarms: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, member: _Optional[_Union[Member, _Mapping]] = ..., leads: _Optional[bool] = ..., connected: _Optional[bool] = ..., match_index: _Optional[int] = ..., lag_entries: _Optional[int] = ..., heard_age_ms: _Optional[int] = ..., healthy: _Optional[bool] = ..., caught_up: _Optional[bool] = ..., known_state_version: _Optional[int] = ..., unhealthy_because: _Optional[str] = ..., integrity: _Optional[_Union[MemberIntegrity, _Mapping]] = ..., alarms: _Optional[_Iterable[str]] = ...) -> None: ...

class MemberIntegrity(_message.Message):
    __slots__ = ("damaged_files", "repairs", "lost_messages", "scrub_age_ms", "state_disputed", "state_divergences", "warnings")
    DAMAGED_FILES_FIELD_NUMBER: _ClassVar[int]
    REPAIRS_FIELD_NUMBER: _ClassVar[int]
    LOST_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    SCRUB_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    STATE_DISPUTED_FIELD_NUMBER: _ClassVar[int]
    STATE_DIVERGENCES_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    damaged_files: int
    repairs: int
    lost_messages: int
    scrub_age_ms: int
    state_disputed: bool
    state_divergences: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, damaged_files: _Optional[int] = ..., repairs: _Optional[int] = ..., lost_messages: _Optional[int] = ..., scrub_age_ms: _Optional[int] = ..., state_disputed: _Optional[bool] = ..., state_divergences: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class Membership(_message.Message):
    __slots__ = ("configuration", "committed", "confirmed", "observer", "leader", "term", "age_ms", "members", "state_version", "state_version_held_back_because", "clock_warning")
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    OBSERVER_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    STATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    STATE_VERSION_HELD_BACK_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    CLOCK_WARNING_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    committed: bool
    confirmed: bool
    observer: int
    leader: int
    term: int
    age_ms: int
    members: _containers.RepeatedCompositeFieldContainer[MemberView]
    state_version: int
    state_version_held_back_because: str
    clock_warning: str
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ..., committed: _Optional[bool] = ..., confirmed: _Optional[bool] = ..., observer: _Optional[int] = ..., leader: _Optional[int] = ..., term: _Optional[int] = ..., age_ms: _Optional[int] = ..., members: _Optional[_Iterable[_Union[MemberView, _Mapping]]] = ..., state_version: _Optional[int] = ..., state_version_held_back_because: _Optional[str] = ..., clock_warning: _Optional[str] = ...) -> None: ...

class ListMembersRequest(_message.Message):
    __slots__ = ("own_view",)
    OWN_VIEW_FIELD_NUMBER: _ClassVar[int]
    own_view: bool
    def __init__(self, own_view: _Optional[bool] = ...) -> None: ...

class ListMembersResponse(_message.Message):
    __slots__ = ("membership",)
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    membership: Membership
    def __init__(self, membership: _Optional[_Union[Membership, _Mapping]] = ...) -> None: ...

class AddMemberRequest(_message.Message):
    __slots__ = ("address", "name", "expected_version")
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    address: str
    name: str
    expected_version: int
    def __init__(self, address: _Optional[str] = ..., name: _Optional[str] = ..., expected_version: _Optional[int] = ...) -> None: ...

class AddMemberResponse(_message.Message):
    __slots__ = ("configuration", "id")
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    id: int
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ..., id: _Optional[int] = ...) -> None: ...

class IdentifyMemberRequest(_message.Message):
    __slots__ = ("address",)
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    address: str
    def __init__(self, address: _Optional[str] = ...) -> None: ...

class IdentifyMemberResponse(_message.Message):
    __slots__ = ("id", "name", "cluster_uid")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_UID_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    cluster_uid: int
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., cluster_uid: _Optional[int] = ...) -> None: ...

class PromoteMemberRequest(_message.Message):
    __slots__ = ("id", "expected_version")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    expected_version: int
    def __init__(self, id: _Optional[int] = ..., expected_version: _Optional[int] = ...) -> None: ...

class PromoteMemberResponse(_message.Message):
    __slots__ = ("configuration",)
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ...) -> None: ...

class DrainMemberRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class DrainMemberResponse(_message.Message):
    __slots__ = ("connections",)
    CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    connections: int
    def __init__(self, connections: _Optional[int] = ...) -> None: ...

class RemoveMemberRequest(_message.Message):
    __slots__ = ("id", "expected_version", "force")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    id: int
    expected_version: int
    force: bool
    def __init__(self, id: _Optional[int] = ..., expected_version: _Optional[int] = ..., force: _Optional[bool] = ...) -> None: ...

class RemoveMemberResponse(_message.Message):
    __slots__ = ("configuration",)
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ...) -> None: ...

class UpdateMemberRequest(_message.Message):
    __slots__ = ("id", "address", "expected_version")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    address: str
    expected_version: int
    def __init__(self, id: _Optional[int] = ..., address: _Optional[str] = ..., expected_version: _Optional[int] = ...) -> None: ...

class UpdateMemberResponse(_message.Message):
    __slots__ = ("configuration",)
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ...) -> None: ...

class TakeMessagesRequest(_message.Message):
    __slots__ = ("expected_version",)
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    expected_version: int
    def __init__(self, expected_version: _Optional[int] = ...) -> None: ...

class TakeMessagesResponse(_message.Message):
    __slots__ = ("configuration",)
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    configuration: Configuration
    def __init__(self, configuration: _Optional[_Union[Configuration, _Mapping]] = ...) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("target",)
    TARGET_FIELD_NUMBER: _ClassVar[int]
    target: int
    def __init__(self, target: _Optional[int] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("leader",)
    LEADER_FIELD_NUMBER: _ClassVar[int]
    leader: int
    def __init__(self, leader: _Optional[int] = ...) -> None: ...

class MemberStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MemberStatusResponse(_message.Message):
    __slots__ = ("member", "cluster_id", "cluster_uid", "configuration_version", "removed", "ready", "not_ready_because", "version", "raft_role", "term", "leader", "first_index", "last_index", "commit_index", "applied_index", "log_bytes", "log_live_bytes", "disk_free_bytes", "publishes_refused_because", "config_sha256", "settings_pending", "settings_refused_because", "last_log_term", "configured", "short_of", "settings_outweighed", "certificates", "session_store_unreachable_because", "scrapes", "last_scrape_age_ms", "grpc_engine", "last_backup", "issuer_problems")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_UID_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_VERSION_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    NOT_READY_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RAFT_ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    LOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    LOG_LIVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    PUBLISHES_REFUSED_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    CONFIG_SHA256_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_PENDING_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_REFUSED_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    LAST_LOG_TERM_FIELD_NUMBER: _ClassVar[int]
    CONFIGURED_FIELD_NUMBER: _ClassVar[int]
    SHORT_OF_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_OUTWEIGHED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    SESSION_STORE_UNREACHABLE_BECAUSE_FIELD_NUMBER: _ClassVar[int]
    SCRAPES_FIELD_NUMBER: _ClassVar[int]
    LAST_SCRAPE_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    GRPC_ENGINE_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    ISSUER_PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    member: Member
    cluster_id: str
    cluster_uid: int
    configuration_version: int
    removed: bool
    ready: bool
    not_ready_because: str
    version: str
    raft_role: RaftRole
    term: int
    leader: int
    first_index: int
    last_index: int
    commit_index: int
    applied_index: int
    log_bytes: int
    log_live_bytes: int
    disk_free_bytes: int
    publishes_refused_because: str
    config_sha256: str
    settings_pending: _containers.RepeatedScalarFieldContainer[str]
    settings_refused_because: str
    last_log_term: int
    configured: _containers.RepeatedCompositeFieldContainer[Member]
    short_of: _containers.RepeatedScalarFieldContainer[str]
    settings_outweighed: _containers.RepeatedScalarFieldContainer[str]
    certificates: _containers.RepeatedCompositeFieldContainer[MemberCertificate]
    session_store_unreachable_because: str
    scrapes: int
    last_scrape_age_ms: int
    grpc_engine: str
    last_backup: RecordedBackup
    issuer_problems: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, member: _Optional[_Union[Member, _Mapping]] = ..., cluster_id: _Optional[str] = ..., cluster_uid: _Optional[int] = ..., configuration_version: _Optional[int] = ..., removed: _Optional[bool] = ..., ready: _Optional[bool] = ..., not_ready_because: _Optional[str] = ..., version: _Optional[str] = ..., raft_role: _Optional[_Union[RaftRole, str]] = ..., term: _Optional[int] = ..., leader: _Optional[int] = ..., first_index: _Optional[int] = ..., last_index: _Optional[int] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., log_bytes: _Optional[int] = ..., log_live_bytes: _Optional[int] = ..., disk_free_bytes: _Optional[int] = ..., publishes_refused_because: _Optional[str] = ..., config_sha256: _Optional[str] = ..., settings_pending: _Optional[_Iterable[str]] = ..., settings_refused_because: _Optional[str] = ..., last_log_term: _Optional[int] = ..., configured: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., short_of: _Optional[_Iterable[str]] = ..., settings_outweighed: _Optional[_Iterable[str]] = ..., certificates: _Optional[_Iterable[_Union[MemberCertificate, _Mapping]]] = ..., session_store_unreachable_because: _Optional[str] = ..., scrapes: _Optional[int] = ..., last_scrape_age_ms: _Optional[int] = ..., grpc_engine: _Optional[str] = ..., last_backup: _Optional[_Union[RecordedBackup, _Mapping]] = ..., issuer_problems: _Optional[_Iterable[str]] = ...) -> None: ...

class RecordedBackup(_message.Message):
    __slots__ = ("id", "age_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    id: str
    age_ms: int
    def __init__(self, id: _Optional[str] = ..., age_ms: _Optional[int] = ...) -> None: ...

class RecordBackupRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class RecordBackupResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListLostMessagesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListLostMessagesResponse(_message.Message):
    __slots__ = ("queues", "fingerprint", "damaged_files", "lost_entries", "kept")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FILES_FIELD_NUMBER: _ClassVar[int]
    LOST_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEPT_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[LostMessages]
    fingerprint: str
    damaged_files: int
    lost_entries: int
    kept: _containers.RepeatedCompositeFieldContainer[LostMessages]
    def __init__(self, queues: _Optional[_Iterable[_Union[LostMessages, _Mapping]]] = ..., fingerprint: _Optional[str] = ..., damaged_files: _Optional[int] = ..., lost_entries: _Optional[int] = ..., kept: _Optional[_Iterable[_Union[LostMessages, _Mapping]]] = ...) -> None: ...

class LostMessages(_message.Message):
    __slots__ = ("vhost", "queue", "messages", "ids", "counts")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    queue: str
    messages: int
    ids: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, vhost: _Optional[str] = ..., queue: _Optional[str] = ..., messages: _Optional[int] = ..., ids: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ...) -> None: ...

class DiscardLostMessagesRequest(_message.Message):
    __slots__ = ("fingerprint",)
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    fingerprint: str
    def __init__(self, fingerprint: _Optional[str] = ...) -> None: ...

class DiscardLostMessagesResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    def __init__(self, messages: _Optional[int] = ...) -> None: ...

class MemberCertificate(_message.Message):
    __slots__ = ("usage", "ends_in_ms", "ends_soon")
    USAGE_FIELD_NUMBER: _ClassVar[int]
    ENDS_IN_MS_FIELD_NUMBER: _ClassVar[int]
    ENDS_SOON_FIELD_NUMBER: _ClassVar[int]
    usage: str
    ends_in_ms: int
    ends_soon: bool
    def __init__(self, usage: _Optional[str] = ..., ends_in_ms: _Optional[int] = ..., ends_soon: _Optional[bool] = ...) -> None: ...

class MayStopRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class MayStopResponse(_message.Message):
    __slots__ = ("allowed", "reason", "text", "evidence")
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    allowed: bool
    reason: StopReason
    text: str
    evidence: StopEvidence
    def __init__(self, allowed: _Optional[bool] = ..., reason: _Optional[_Union[StopReason, str]] = ..., text: _Optional[str] = ..., evidence: _Optional[_Union[StopEvidence, _Mapping]] = ...) -> None: ...

class StopEvidence(_message.Message):
    __slots__ = ("voters", "quorum", "fit_without_it", "hand_over_to", "heard_age_ms_max", "lag_entries_max", "membership")
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    QUORUM_FIELD_NUMBER: _ClassVar[int]
    FIT_WITHOUT_IT_FIELD_NUMBER: _ClassVar[int]
    HAND_OVER_TO_FIELD_NUMBER: _ClassVar[int]
    HEARD_AGE_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    LAG_ENTRIES_MAX_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    voters: int
    quorum: int
    fit_without_it: _containers.RepeatedScalarFieldContainer[int]
    hand_over_to: int
    heard_age_ms_max: int
    lag_entries_max: int
    membership: Membership
    def __init__(self, voters: _Optional[int] = ..., quorum: _Optional[int] = ..., fit_without_it: _Optional[_Iterable[int]] = ..., hand_over_to: _Optional[int] = ..., heard_age_ms_max: _Optional[int] = ..., lag_entries_max: _Optional[int] = ..., membership: _Optional[_Union[Membership, _Mapping]] = ...) -> None: ...

class SetPasswordRequest(_message.Message):
    __slots__ = ("username", "password")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_FIELD_NUMBER: _ClassVar[int]
    username: str
    password: str
    def __init__(self, username: _Optional[str] = ..., password: _Optional[str] = ...) -> None: ...

class SetPasswordResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Setting(_message.Message):
    __slots__ = ("name", "value", "source", "own_value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    OWN_VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    source: SettingSource
    own_value: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ..., source: _Optional[_Union[SettingSource, str]] = ..., own_value: _Optional[str] = ...) -> None: ...

class ListSettingsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListSettingsResponse(_message.Message):
    __slots__ = ("settings", "state_version")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    STATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    settings: _containers.RepeatedCompositeFieldContainer[Setting]
    state_version: int
    def __init__(self, settings: _Optional[_Iterable[_Union[Setting, _Mapping]]] = ..., state_version: _Optional[int] = ...) -> None: ...

class UpdateSettingsRequest(_message.Message):
    __slots__ = ("values", "reset")
    class ValuesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    VALUES_FIELD_NUMBER: _ClassVar[int]
    RESET_FIELD_NUMBER: _ClassVar[int]
    values: _containers.ScalarMap[str, str]
    reset: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, values: _Optional[_Mapping[str, str]] = ..., reset: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateSettingsResponse(_message.Message):
    __slots__ = ("settings",)
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    settings: _containers.RepeatedCompositeFieldContainer[Setting]
    def __init__(self, settings: _Optional[_Iterable[_Union[Setting, _Mapping]]] = ...) -> None: ...

class GetExpiryRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetExpiryResponse(_message.Message):
    __slots__ = ("suspended", "queues", "messages")
    SUSPENDED_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    suspended: bool
    queues: _containers.RepeatedCompositeFieldContainer[ExpiringMessages]
    messages: int
    def __init__(self, suspended: _Optional[bool] = ..., queues: _Optional[_Iterable[_Union[ExpiringMessages, _Mapping]]] = ..., messages: _Optional[int] = ...) -> None: ...

class ExpiringMessages(_message.Message):
    __slots__ = ("vhost", "queue", "cause", "messages")
    VHOST_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    vhost: str
    queue: str
    cause: str
    messages: int
    def __init__(self, vhost: _Optional[str] = ..., queue: _Optional[str] = ..., cause: _Optional[str] = ..., messages: _Optional[int] = ...) -> None: ...

class ResumeExpiryRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ResumeExpiryResponse(_message.Message):
    __slots__ = ("unchanged",)
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    unchanged: bool
    def __init__(self, unchanged: _Optional[bool] = ...) -> None: ...
