"""All settings: a frozen tree, each key with its default and a description.

`KEYS` lists the same keys flat, as "section.key", for the modules that read sources, print settings or check the
documentation. Keys marked `Live` come into force while a member runs (`config.live`), all others with its next start.
Settings that have to fit each other are checked by `rules`. Nothing here reads files or the environment.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, get_args

from pydantic import BaseModel, ConfigDict, Field, SecretStr
from pydantic.fields import FieldInfo

from sybline import limits
from sybline.config import values

PREFIX: Final = "SYBLINE_"  # of every key in the environment


class Section(BaseModel):
    """A group of keys; nothing changes after loading."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, hide_input_in_errors=True)


class MemberSection(Section):
    """This member and the addresses of its peers."""

    bootstrap: values.Flag = Field(
        default=False,
        description="with an empty data directory, a member begins a cluster with `member.peers`; otherwise it "
        "waits to be added to one",
    )
    bootstrap_seed_file: values.OptionalFile = Field(
        default=None,
        description="while this file names this member (`member.name`), an empty data directory begins a cluster "
        "of one, to which others are added; if a file `voters` beside it holds a number, that cluster "
        "takes messages only once so many members vote",
    )
    recovery_file: values.OptionalFile = Field(
        default=None,
        description="an order in this file lets this member go on alone, once, after a majority was lost for good "
        "(docs/operations/quorum-loss.md)",
    )
    id: values.OwnMemberId = Field(
        default=None,
        description="number of a first member, required with `member.bootstrap`; a member that joins later draws "
        "a random one",
    )
    name: values.MemberName = Field(
        default="", description="name of this member, as commands show it; without it, the host name"
    )
    address: values.OwnAddress = Field(
        default="", description="where other members reach this one; without it, host name and peer port"
    )
    cluster_id: values.ClusterId = Field(
        default="sybline", description="name of the cluster; members with another one are refused"
    )
    peers: values.Peers = Field(
        default={},
        description="the other first members of the cluster; each member lists all others. Later, more addresses "
        "to try, besides those that the cluster knows",
    )
    data_dir: values.DirectoryPath = Field(
        default=Path("node_data"), description="directory of everything that is stored; no other member may use it"
    )


class ListenSection(Section):
    """Where this member listens."""

    host: values.ListenHost = Field(
        default="0.0.0.0",  # noqa: S104  on loopback, a broker in a container could not be reached
        description="address of all listeners; `0.0.0.0` means all addresses, also those of IPv6",
    )
    grpc_port: values.Port = Field(default=2221, description="clients")
    http_port: values.Port = Field(default=7878, description="health, metrics and REST")
    rest_port: values.OptionalPort = Field(
        default=None, description="only REST; without this key, REST has no port of its own"
    )
    peer_port: values.Port = Field(default=1111, description="only for the other members")


class PeerSection(Section):
    """How members trust each other."""

    secret: values.Secret = Field(
        default=SecretStr(""),
        description="the same for all members; without TLS it is required with `member.peers` and to join a "
        "cluster, except in development",
    )
    secret_file: values.OptionalFile = Field(default=None, description="file that holds `peer.secret`")


class RaftSection(Section):
    """Times and distances of replication."""

    election_timeout_s: values.ElectionTimeout = Field(
        default=1.0, description="a member that hears from no leader for this long stands for election"
    )
    heartbeat_s: values.Heartbeat = Field(
        default=0.15, description="how often an idle leader sends a heartbeat to the other members"
    )
    checkpoint_entries: values.CheckpointEntries = Field(
        default=limits.CHECKPOINT_ENTRIES_DEFAULT,
        description="log entries between checkpoints; durability does not depend on it",
    )


class StorageSection(Section):
    """How the log is kept."""

    compress_cold: values.Flag = Field(
        default=False,
        description="compress old messages when their files are rewritten; fetching them then takes longer",
    )


class AdminSection(Section):
    """The first administrator, created once when a cluster forms."""

    username: values.UserName = Field(default="sybline", description="name of the first administrator")
    password: values.Secret = Field(
        default=SecretStr(""),
        description="password of the first administrator; except in development, this key or one of the next two "
        "is required",
    )
    password_file: values.OptionalFile = Field(
        default=None, description="file that holds `admin.password`, or into which the generated one is written"
    )
    generate_password: values.Flag = Field(
        default=False, description="write a random password into `admin.password_file` (mode 0600), once"
    )


class SessionsSection(Section):
    """Logins."""

    token_duration_s: values.Common[values.TokenDuration] = Field(
        default=limits.TOKEN_MS_DEFAULT / 1000, description="how long a token is valid after the login"
    )
    store: values.SessionStore = Field(
        default="log",
        description="where logins are kept: in the replicated log, or in Redis (docs/operations/redis.md); "
        "the same on all members",
    )
    realm: values.Realm = Field(
        default="",
        description="required with Redis; clusters with the same realm accept each other's logins, so a user name "
        "must mean the same user in all of them",
    )
    outage_s: values.Outage = Field(
        default=limits.STORE_OUTAGE_S_MAX,
        description="how long a session that this member has seen goes on while Redis cannot be reached",
    )


class RedisSection(Section):
    """How to reach Redis, if it keeps the sessions."""

    mode: values.RedisMode = Field(default="single", description="one server, Sentinel, or Redis Cluster")
    addresses: values.RedisAddresses = Field(
        default="", description="the server, the Sentinels, or some nodes of the Redis Cluster"
    )
    master_name: values.RedisName = Field(default="", description="required with Sentinel: the name of the master")
    database: values.RedisDatabase = Field(default=0, description="number of the database; a Redis Cluster has only 0")
    username: values.RedisName = Field(default="", description="user of Redis's access control list")
    password: values.Secret = Field(default=SecretStr(""), description="its password")
    password_file: values.OptionalFile = Field(default=None, description="file that holds `redis.password`")
    sentinel_username: values.RedisName = Field(default="", description="user for the Sentinels, if they ask for one")
    sentinel_password: values.Secret = Field(default=SecretStr(""), description="password for the Sentinels")
    sentinel_password_file: values.OptionalFile = Field(
        default=None, description="file that holds `redis.sentinel_password`"
    )
    tls: values.Flag = Field(default=False, description="TLS to Redis and Sentinels; `rediss://` does the same")
    ca_file: values.OptionalFile = Field(
        default=None, description="the CAs that Redis's certificate comes from, besides those of the system"
    )
    cert_file: values.OptionalFile = Field(default=None, description="this member's certificate for Redis")
    key_file: values.OptionalFile = Field(default=None, description="the private key of `redis.cert_file`")


class QueuesSection(Section):
    """Defaults of queues."""

    lease_s: values.Common[values.Lease] = Field(
        default=limits.LEASE_MS_DEFAULT / 1000,
        description="how long a fetched message is kept for its session; a session ends 5 minutes after its "
        "token, unless it is resumed (docs/clients/calls.md)",
    )
    messages: values.Common[values.QueueMessages] = Field(
        default=limits.QUEUE_MESSAGES_DEFAULT,
        description="the most messages in a queue that is created without limits",
    )
    bytes: values.Common[values.QueueBytes] = Field(
        default=None, description="the most bytes of messages in such a queue; without this key, any number"
    )
    deliveries: values.Common[values.QueueDeliveries] = Field(
        default=None,
        description="after so many failed attempts a message leaves such a queue; without this key, it comes back "
        "every time",
    )


class LimitsSection(Section):
    """The disk and memory that a member may use before it refuses publishes."""

    body_bytes_max: values.BodyBytes = Field(
        default=limits.BODY_BYTES_DEFAULT, description="the largest body a client may publish through this member"
    )
    disk_low_mark_bytes: values.Live[values.DiskMark] = Field(
        default=limits.DISK_LOW_MARK_BYTES_DEFAULT,
        description="with less free space than this, the disk counts as almost full; the smaller of both marks applies",
    )
    disk_low_mark_ratio: values.Live[values.DiskRatio] = Field(
        default=limits.DISK_LOW_MARK_RATIO_DEFAULT, description="the same as a share of the disk"
    )
    memory_high_mark_bytes: values.Live[values.MemoryMark] = Field(
        default=None,
        description="with more resident memory than this, memory counts as almost full; without this key, the "
        "ratio applies",
    )
    memory_high_mark_ratio: values.Live[values.MemoryRatio] = Field(
        default=limits.MEMORY_HIGH_MARK_RATIO_DEFAULT,
        description="the same as a share of the memory of the machine, or of its control group",
    )


class PasswordsSection(Section):
    """How passwords are stored."""

    pepper: values.Secret = Field(
        default=SecretStr(""), description="mixed into every password hash; the same on all members, and never changed"
    )
    pepper_file: values.OptionalFile = Field(default=None, description="file that holds `passwords.pepper`")


class TlsSection(Section):
    """Certificates of all listeners."""

    enabled: values.Flag = Field(
        default=False, description="TLS on all three listeners; none of them then answers in plain text"
    )
    directory: values.DirectoryPath = Field(
        default=Path("cert"),
        description="directory of `ca-cert.pem`, `cert.pem` and `key.pem`, unless the next keys name other files",
    )
    ca_file: values.OptionalFile = Field(default=None, description="the CAs that `tls.cert_file` comes from")
    cert_file: values.OptionalFile = Field(
        default=None, description="this member's certificate, and intermediates after it"
    )
    key_file: values.OptionalFile = Field(default=None, description="its private key, without a password")
    client_auth: values.ClientAuth = Field(
        default="optional", description="whether gRPC clients must show a certificate"
    )
    client_ca_file: values.OptionalFile = Field(
        default=None, description="the CAs that certificates of clients come from; without it, `tls.ca_file`"
    )
    peer_ca_file: values.OptionalFile = Field(
        default=None, description="the CAs of certificates between members; without it, `tls.ca_file`"
    )
    peer_cert_file: values.OptionalFile = Field(
        default=None, description="what other members see; without it, `tls.cert_file`"
    )
    peer_key_file: values.OptionalFile = Field(default=None, description="the private key of `tls.peer_cert_file`")
    peer_identity: values.PeerIdentity = Field(
        default="",
        description="URI name that only members' certificates carry; without it, `sybline://<member.cluster_id>/peer`",
    )
    check_s: values.TlsCheck = Field(
        default=limits.TLS_CHECK_S_DEFAULT, description="how often a member checks these files for changes"
    )


class MetricsSection(Section):
    """The metrics page."""

    require_client_cert: values.Flag = Field(
        default=False, description="show metrics only to clients with a certificate"
    )


class RestSection(Section):
    """The REST API."""

    enabled: values.Flag = Field(default=True, description="serve `/api/v1`; otherwise only health and metrics")
    on_http_port: values.Live[values.Flag] = Field(
        default=True,
        description="serve it on `listen.http_port`, too; set `false` if that port is open to more callers than "
        "the API should be",
    )
    max_connections: values.RestConnections = Field(
        default=limits.REST_CONNECTIONS_DEFAULT,
        description="open connections on each port that serves it; further ones get 503",
    )
    origins: values.Origins = Field(default="*", description="the pages whose scripts may call it in a browser")


class GrpcSection(Section):
    """The client listener."""

    reflection: values.Flag = Field(default=True, description="let tools list the services")
    connection_age_s: values.ConnectionAge = Field(
        default=limits.CONNECTION_AGE_S_DEFAULT,
        description="after this time, give or take a tenth, a member asks a client to connect again, so that "
        "clients spread over all members after a restart; no call is cut off",
    )
    drain_s: values.DrainTime = Field(
        default=limits.DRAIN_S_DEFAULT,
        description="how long a member still takes new connections after SIGTERM; a cloud's load balancer may go "
        "on sending clients for two minutes",
    )
    shared_address: values.Live[values.Flag] = Field(
        default=False,
        description="`true` if clients have one address for all members, such as a Service or a load balancer; in "
        "a pod of Kubernetes, `true` is the default",
    )


class LogSection(Section):
    """The log on standard error."""

    level: values.Live[values.LogLevel] = Field(
        default="info", description="the least important events that are logged"
    )


class Settings(Section):
    """All settings of one member."""

    development: values.Flag = Field(
        default=False,
        description="for trying things out: unless set, the admin password is `sybline`, and members need no secret",
    )
    definitions_file: values.OptionalFile = Field(
        default=None,
        description="queues, roles, users and settings that the cluster is to have; its leader applies the file once "
        "(docs/administration.md)",
    )
    member: MemberSection
    listen: ListenSection = ListenSection()
    peer: PeerSection = PeerSection()
    raft: RaftSection = RaftSection()
    storage: StorageSection = StorageSection()
    admin: AdminSection = AdminSection()
    sessions: SessionsSection = SessionsSection()
    redis: RedisSection = RedisSection()
    queues: QueuesSection = QueuesSection()
    limits: LimitsSection = LimitsSection()
    passwords: PasswordsSection = PasswordsSection()
    tls: TlsSection = TlsSection()
    metrics: MetricsSection = MetricsSection()
    rest: RestSection = RestSection()
    grpc: GrpcSection = GrpcSection()
    log: LogSection = LogSection()


@dataclass(frozen=True, slots=True)
class Key:
    """One setting, seen flat."""

    path: str
    allowed: str
    purpose: str
    default: str  # "" means none
    is_required: bool
    is_secret: bool
    is_path: bool
    is_live: bool  # a change comes into force without a restart
    is_common: bool  # the same on all members

    @property
    def environment_name(self) -> str:
        """Return the variable that sets it."""
        return PREFIX + self.path.upper().replace(".", "__")


def show_setting(value: object) -> str:
    """Return a value as users write it, "" for no value. Secrets stay hidden."""
    match value:
        case SecretStr():
            return "(set)" if value.get_secret_value() else ""
        case bool():
            return str(value).lower()
        case float():
            return f"{value:.10g}"
        case Mapping():
            return ",".join(f"{member}={address}" for member, address in sorted(value.items()))
        case None:
            return ""
    return str(value)


def value_of(settings: Settings, path: str) -> object:
    """Return the value of the key "section.key"."""
    found: object = settings
    for part in path.split("."):
        found = getattr(found, part)
    return found


def with_values(settings: Settings, chosen: Mapping[str, object]) -> Settings:
    """Return settings in which these keys, as "section.key", have these values."""
    for path, value in chosen.items():
        section, _, name = path.partition(".")
        changed = getattr(settings, section).model_copy(update={name: value})
        settings = settings.model_copy(update={section: changed})
    return settings


def _build_key(path: str, field: FieldInfo) -> Key:
    return Key(
        path=path,
        allowed=next(each.text for each in field.metadata if isinstance(each, values.Allowed)),
        purpose=field.description or "",
        default="" if field.is_required() else show_setting(field.default),
        is_required=field.is_required(),
        is_secret=isinstance(field.default, SecretStr),
        is_path=Path in (field.annotation, *get_args(field.annotation)),
        is_live=values.LIVE in field.metadata,
        is_common=values.COMMON in field.metadata,
    )


def _list_keys() -> dict[str, Key]:
    keys = []
    for name, field in Settings.model_fields.items():
        section = field.annotation
        if isinstance(section, type) and issubclass(section, Section):
            keys += [_build_key(f"{name}.{n}", f) for n, f in section.model_fields.items()]
        else:
            keys.append(_build_key(name, field))
    return {key.path: key for key in keys}


KEYS: Final[Mapping[str, Key]] = _list_keys()
SECTIONS: Final = frozenset(path.partition(".")[0] for path in KEYS if "." in path)
