"""The schema of all settings: a frozen tree in which each key has a default and a description.

Keys marked `Live` are reloaded while a member runs; all others need a restart. `validation` checks keys against each
other. Nothing here reads files or the environment.
"""

from pathlib import Path

from pydantic import BaseModel, ConfigDict, Field, SecretStr

from sybline import limits
from sybline.addresses import default_amqp_port, default_management_port
from sybline.config import values


class Section(BaseModel):
    """An immutable group of keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, hide_input_in_errors=True)


class MemberSection(Section):
    """This member and the addresses of its peers."""

    bootstrap: values.Flag = Field(
        default=False,
        description="Bootstrap a new cluster with `member.peers` if the data directory is empty. Otherwise the member "
        "waits to be added to a cluster.",
    )
    bootstrap_seed_file: values.OptionalFile = Field(
        default=None,
        description="If this file contains `member.name` and the data directory is empty, bootstrap a single-member "
        "cluster that others join. If a file `voters` beside it contains a number, the cluster accepts "
        "messages only once it has that many voters.",
    )
    max_state_version: values.Live[values.StateVersion] = Field(
        default=None,
        description="Hold the state version and the disk format at this version, so that an upgrade can be rolled "
        "back. The leader's value applies, so set it on every member.",
    )
    recovery_file: values.OptionalFile = Field(
        default=None,
        description="A recovery order in this file restarts this member as a single-member cluster, once, after "
        "permanent quorum loss (docs/operations/quorum-loss.md).",
    )
    id: values.OwnMemberId = Field(
        default=None,
        description="Id of an initial member; required with `member.bootstrap`. A member that joins later gets a "
        "random id.",
    )
    name: values.MemberName = Field(
        default="", description="Name of this member in command output. Defaults to the host name."
    )
    address: values.OwnAddress = Field(
        default="",
        description="Address that this member advertises to its peers. Defaults to the host name and the peer port.",
    )
    cluster_id: values.ClusterId = Field(
        default="sybline", description="Name of the cluster. Members with a different name are rejected."
    )
    peers: values.Peers = Field(
        default={},
        description="The other initial members; each member lists all the others. After bootstrap, they are extra "
        "addresses to try besides those in the cluster's membership.",
    )
    data_dir: values.DirectoryPath = Field(
        default=Path("node_data"), description="Data directory. It must not be shared with another member."
    )


class ListenSection(Section):
    """Listener addresses and ports."""

    host: values.ListenHost = Field(
        default="0.0.0.0",  # noqa: S104  on loopback, a broker in a container could not be reached
        description="Bind address of all listeners. `0.0.0.0` means every IPv4 and IPv6 address.",
    )
    grpc_port: values.Port = Field(default=2221, description="Port for gRPC clients.")
    http_port: values.Port = Field(default=7878, description="Port for health probes, metrics and REST.")
    rest_port: values.OptionalPort = Field(
        default=None, description="Dedicated port for REST. By default there is none."
    )
    amqp_port: values.OptionalPort = Field(
        default=None, description="Port for AMQP clients, with `amqp.enabled`. Defaults to 5672, or 5671 with TLS."
    )
    management_port: values.OptionalPort = Field(
        default=None,
        description="Port of the management API, with `management.enabled`. Defaults to 15672, or 15671 with TLS.",
    )
    peer_port: values.Port = Field(default=1111, description="Port for traffic between members.")


class PeerSection(Section):
    """Authentication between members."""

    secret: values.Secret = Field(
        default=SecretStr(""),
        description="Shared secret that authenticates members to each other. Without TLS it is required with "
        "`member.peers` and to join a cluster, except in development mode.",
    )
    secret_file: values.OptionalFile = Field(default=None, description="File that contains `peer.secret`.")


class RaftSection(Section):
    """Raft timing and checkpoints."""

    election_timeout_s: values.ElectionTimeout = Field(
        default=1.0, description="A follower starts an election after this long without contact with a leader."
    )
    heartbeat_s: values.Heartbeat = Field(
        default=0.15, description="Interval between the heartbeats of an idle leader."
    )
    checkpoint_entries: values.CheckpointEntries = Field(
        default=limits.CHECKPOINT_ENTRIES_DEFAULT,
        description="Log entries between checkpoints. Durability does not depend on it.",
    )


class StorageSection(Section):
    """Storage of the log."""

    compress_cold: values.Flag = Field(
        default=False,
        description="Compress old messages when their files are compacted. Fetching them is then slower.",
    )
    scrub_interval_s: values.ScrubInterval = Field(
        default=limits.SCRUB_INTERVAL_S_DEFAULT,
        description="Pause between two checks of all files for damage. They read up to 10 MiB per second.",
    )


class AdminSection(Section):
    """The initial administrator, created once when the cluster is bootstrapped."""

    username: values.UserName = Field(default="sybline", description="User name of the initial administrator.")
    password: values.Secret = Field(
        default=SecretStr(""),
        description="Password of the initial administrator. Outside development mode, this, `admin.password_file` or "
        "`admin.generate_password` is required.",
    )
    password_file: values.OptionalFile = Field(
        default=None, description="File that contains `admin.password`, or that receives the generated password."
    )
    generate_password: values.Flag = Field(
        default=False, description="Write a random password to `admin.password_file` (mode 0600), once."
    )
    reset_file: values.Live[values.OptionalFile] = Field(
        default=None,
        description="File in which `sybline reset-admin` or the operator requests a new password. Whoever can write it "
        "controls the cluster. Default: `RESET_ADMIN` in the data directory.",
    )


class SessionsSection(Section):
    """Sessions and tokens."""

    token_duration_s: values.Common[values.TokenDuration] = Field(
        default=limits.TOKEN_MS_DEFAULT / 1000, description="Lifetime of a token after login."
    )
    store: values.SessionStore = Field(
        default="log",
        description="Where sessions are stored: in the replicated log or in Redis (docs/operations/redis.md). Must be "
        "the same on all members.",
    )
    realm: values.Realm = Field(
        default="",
        description="Required with Redis. Clusters in the same realm accept each other's sessions, so a user name "
        "must mean the same user in all of them.",
    )
    outage_s: values.Outage = Field(
        default=limits.STORE_OUTAGE_S_MAX,
        description="How long a session that this member has seen stays valid while Redis is unreachable.",
    )


class RedisSection(Section):
    """The connection to Redis, if it stores the sessions."""

    mode: values.RedisMode = Field(
        default="single", description="Redis topology: a single server, Sentinel or Redis Cluster."
    )
    addresses: values.RedisAddresses = Field(
        default="", description="Addresses of the server, the Sentinels, or some Redis Cluster nodes."
    )
    master_name: values.RedisName = Field(default="", description="Name of the master; required with Sentinel.")
    database: values.RedisDatabase = Field(default=0, description="Database number. Redis Cluster supports only 0.")
    username: values.RedisName = Field(default="", description="Redis ACL user.")
    password: values.Secret = Field(default=SecretStr(""), description="Redis password.")
    password_file: values.OptionalFile = Field(default=None, description="File that contains `redis.password`.")
    sentinel_username: values.RedisName = Field(default="", description="User for the Sentinels, if they require one.")
    sentinel_password: values.Secret = Field(default=SecretStr(""), description="Password for the Sentinels.")
    sentinel_password_file: values.OptionalFile = Field(
        default=None, description="File that contains `redis.sentinel_password`."
    )
    tls: values.Flag = Field(
        default=False, description="Use TLS for Redis and the Sentinels. A `rediss://` address does the same."
    )
    ca_file: values.OptionalFile = Field(
        default=None, description="CA bundle that verifies Redis, in addition to the system CAs."
    )
    cert_file: values.OptionalFile = Field(default=None, description="Client certificate for Redis.")
    key_file: values.OptionalFile = Field(default=None, description="Private key of `redis.cert_file`.")


class QueuesSection(Section):
    """Defaults of queues."""

    lease_s: values.Common[values.Lease] = Field(
        default=limits.LEASE_MS_DEFAULT / 1000,
        description="Lease (visibility timeout) of a fetched message. A lease also ends with its session, 5 minutes "
        "after the token expires, unless the session is resumed (docs/clients/calls.md).",
    )
    retention_grace_s: values.Live[values.RetentionGrace] = Field(
        default=limits.RETENTION_GRACE_MS_DEFAULT / 1000,
        description="How long a stream keeps its existing messages after its retention was lowered. The leader's value "
        "applies.",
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
    """The message size limit, and the disk and memory watermarks at which a member rejects publishes."""

    body_bytes_max: values.BodyBytes = Field(
        default=limits.BODY_BYTES_DEFAULT,
        description="Largest message body that clients may publish through this member.",
    )
    disk_low_mark_bytes: values.Live[values.DiskMark] = Field(
        default=limits.DISK_LOW_MARK_BYTES_DEFAULT,
        description="Free disk space below which the disk alarm blocks publishes. The smaller of this watermark and "
        "the ratio applies.",
    )
    disk_low_mark_ratio: values.Live[values.DiskRatio] = Field(
        default=limits.DISK_LOW_MARK_RATIO_DEFAULT, description="The disk watermark as a fraction of the disk size."
    )
    memory_high_mark_bytes: values.Live[values.MemoryMark] = Field(
        default=None,
        description="Resident memory above which the memory alarm blocks publishes. If unset, the ratio applies.",
    )
    memory_high_mark_ratio: values.Live[values.MemoryRatio] = Field(
        default=limits.MEMORY_HIGH_MARK_RATIO_DEFAULT,
        description="The memory watermark as a fraction of the machine's memory or the cgroup limit. Mapped files do "
        "not count towards it.",
    )


class PasswordsSection(Section):
    """Password hashing."""

    pepper: values.Secret = Field(
        default=SecretStr(""),
        description="Secret that is mixed into every password hash. It must be the same on all members and never "
        "change.",
    )
    pepper_file: values.OptionalFile = Field(default=None, description="File that contains `passwords.pepper`.")


class OidcSection(Section):
    """Logins with the JWTs of an OpenID Connect provider."""

    issuer: values.ClaimText = Field(
        default="",
        description="URL of the provider, exactly as in the claim `iss`. It turns token logins on (docs/login.md).",
    )
    audience: values.ClaimText = Field(
        default="", description="Value that the claim `aud` must contain. Required with `oidc.issuer`."
    )
    extra_audiences: values.ClaimTexts = Field(
        default="", description="Further values that count like `oidc.audience`, such as the console's client ID."
    )
    audience_claim: values.ClaimText = Field(
        default="aud", description="Claim that must contain an audience, such as `client_id` for Cognito."
    )
    subject_claims: values.ClaimTexts = Field(
        default="sub,client_id", description="Claims that identify a client. The first one that a token has counts."
    )
    jwks_url: values.ClaimText = Field(
        default="", description="HTTPS address of the provider's public keys, in place of discovery."
    )
    jwks_file: values.OptionalFile = Field(
        default=None, description="File with the provider's public keys, in place of discovery. It is reloaded."
    )
    ca_file: values.OptionalFile = Field(
        default=None, description="CA bundle that verifies the provider. Defaults to the system CAs."
    )
    scope_permissions: values.Flag = Field(
        default=False, description="Whether scopes give permissions and tags. Otherwise only groups and bound users do."
    )
    scope_prefix: values.ClaimText = Field(
        default="",
        description="Prefix of the scopes that apply here. Defaults to the audience and a dot; `none` means no prefix.",
    )
    scopes_claim: values.ClaimText = Field(default="", description="A claim with further scopes, besides `scope`.")
    username_claim: values.ClaimText = Field(
        default="sub", description="Claim that names a client in listings. It must be unique for each subject."
    )
    roles_claim: values.ClaimText = Field(
        default="groups", description="Claim whose values `oidc.roles` maps. Dots lead into nested objects."
    )
    roles: values.RoleMappings = Field(
        default="", description="The roles that the values of `oidc.roles_claim` stand for."
    )


class ServiceAccountsSection(Section):
    """Logins with the tokens of Kubernetes ServiceAccounts."""

    audience: values.ClaimText = Field(
        default="",
        description="Dedicated audience of the projected tokens. It turns these logins on (docs/login.md).",
    )
    outlive_token: values.Flag = Field(
        default=False, description="Keep the AMQP connection of a ServiceAccount open after its token has expired."
    )
    api_url: values.HttpsUrl = Field(
        default="https://kubernetes.default.svc", description="The API server, which has the public keys."
    )
    directory: values.DirectoryPath = Field(
        default=Path("/var/run/secrets/kubernetes.io/serviceaccount"),
        description="Directory with this member's own `token`, and the `ca.crt` of the API server.",
    )


class TlsSection(Section):
    """Certificates of all listeners."""

    enabled: values.Flag = Field(
        default=False, description="Use TLS on all listeners. None of them then accepts plaintext."
    )
    directory: values.DirectoryPath = Field(
        default=Path("cert"),
        description="Directory with `ca-cert.pem`, `cert.pem` and `key.pem`. The file settings override these paths.",
    )
    ca_file: values.OptionalFile = Field(default=None, description="CA bundle that issued `tls.cert_file`.")
    cert_file: values.OptionalFile = Field(
        default=None, description="This member's certificate, followed by any intermediates."
    )
    key_file: values.OptionalFile = Field(default=None, description="Unencrypted private key of `tls.cert_file`.")
    client_auth: values.ClientAuth = Field(
        default="optional", description="Whether clients must present a certificate (mutual TLS)."
    )
    client_login: values.ClientLogin = Field(
        default="none",
        description="The name in a client certificate that logs in as a user, without a password (docs/login.md).",
    )
    client_ca_file: values.OptionalFile = Field(
        default=None, description="CA bundle that verifies client certificates. Defaults to `tls.ca_file`."
    )
    login_ca_file: values.OptionalFile = Field(
        default=None,
        description="Further CAs for clients. If set, only a certificate that one of them has signed can log in.",
    )
    peer_ca_file: values.OptionalFile = Field(
        default=None, description="CA bundle that verifies other members. Defaults to `tls.ca_file`."
    )
    peer_cert_file: values.OptionalFile = Field(
        default=None, description="Certificate presented to other members. Defaults to `tls.cert_file`."
    )
    peer_key_file: values.OptionalFile = Field(default=None, description="Private key of `tls.peer_cert_file`.")
    peer_identity: values.PeerIdentity = Field(
        default="",
        description="URI SAN that only member certificates carry. Defaults to `sybline://<member.cluster_id>/peer`.",
    )
    check_s: values.TlsCheck = Field(
        default=limits.TLS_CHECK_S_DEFAULT, description="Interval for checking the TLS files for changes."
    )


class MetricsSection(Section):
    """The metrics endpoint."""

    require_client_cert: values.Flag = Field(
        default=False, description="Serve metrics only to clients that present a certificate."
    )


class RestSection(Section):
    """The REST API."""

    enabled: values.Flag = Field(
        default=True, description="Serve the REST API at `/api/v1`. If false, only health and metrics are served."
    )
    on_http_port: values.Live[values.Flag] = Field(
        default=True,
        description="Also serve REST on `listen.http_port`. Set it to `false` if that port is exposed more widely "
        "than the API should be.",
    )
    max_connections: values.RestConnections = Field(
        default=limits.REST_CONNECTIONS_DEFAULT,
        description="Maximum open connections on each REST port, and on the management port. Further connections "
        "get 503.",
    )
    origins: values.Origins = Field(
        default="", description="Foreign origins whose web pages may call the REST API (CORS)."
    )


class AmqpSection(Section):
    """The AMQP 0-9-1 listener."""

    enabled: values.Flag = Field(default=False, description="Serve RabbitMQ clients on `listen.amqp_port`.")
    virtual_host: values.VirtualHost = Field(default="/", description="Name of the default virtual host.")
    server_version: values.ServerVersion = Field(
        default="",
        description="The `version` that the handshake announces instead of Sybline's own, such as `3.13.0`, for "
        "programs that require a release of RabbitMQ.",
    )
    max_connections: values.AmqpConnections = Field(
        default=limits.AMQP_CONNECTIONS_DEFAULT, description="Maximum open AMQP connections of this member."
    )
    consumer_timeout_s: values.AckTimeout = Field(
        default=limits.AMQP_ACK_TIMEOUT_S_DEFAULT,
        description="How long a message may stay unacked before its channel is closed; 0 means no timeout. The "
        "consumer timeout of a queue, a policy or a consumer overrides it.",
    )
    drain_s: values.AmqpDrainTime = Field(
        default=limits.AMQP_DRAIN_S_DEFAULT,
        description="How long a stopping member waits for the AMQP workers that have unacked messages on any member, "
        "and either need it for a majority or do not resume. Set it to the time that a worker needs for all that "
        "it has prefetched, times `amqp.drain_turns`.",
    )
    drain_turns: values.AmqpDrainTurns = Field(
        default=1,
        description="In how many turns a stopping member pauses its busy AMQP workers, while the others keep working. "
        "Each turn has an equal share of `amqp.drain_s`.",
    )


class ManagementSection(Section):
    """RabbitMQ's management HTTP API."""

    enabled: values.Flag = Field(default=False, description="Serve RabbitMQ's tools on `listen.management_port`.")


class GrpcSection(Section):
    """The gRPC listener."""

    engine: values.GrpcEngine = Field(
        default="auto",
        description="The server that handles HTTP/2. `nghttp2` is faster and needs the system's libnghttp2; `grpcio` "
        "runs everywhere. `auto` takes `nghttp2` if the library loads and has the fixes of version 1.61.",
    )
    max_connections: values.GrpcConnections = Field(
        default=limits.CLIENT_CONNECTIONS_MAX,
        description="Maximum open gRPC connections of this member.",
    )
    reflection: values.Flag = Field(default=True, description="Enable gRPC server reflection.")
    connection_age_s: values.ConnectionAge = Field(
        default=limits.CONNECTION_AGE_S_DEFAULT,
        description="Maximum connection age, with 10% jitter. The member then asks the client to reconnect, which "
        "rebalances clients after a restart. Open calls finish first. The engine `grpcio` ages only streaming RPCs, "
        "not connections.",
    )
    drain_s: values.DrainTime = Field(
        default=limits.DRAIN_S_DEFAULT,
        description="How long a member keeps accepting connections after SIGTERM. A cloud load balancer may keep "
        "sending clients for two minutes.",
    )
    shared_address: values.Live[values.Flag] = Field(
        default=False,
        description="Whether clients reach all members through one address, such as a Service or a load balancer. "
        "Defaults to `true` in a Kubernetes pod.",
    )


class LogSection(Section):
    """Logging to standard error."""

    level: values.Live[values.LogLevel] = Field(default="info", description="Minimum level of logged events.")


class Settings(Section):
    """All settings of one member."""

    development: values.Flag = Field(
        default=False,
        description="Development mode: the admin password defaults to `sybline`, and members need no shared secret.",
    )
    definitions_file: values.OptionalFile = Field(
        default=None,
        description="File that declares queues, roles, users and settings. The leader applies it once "
        "(docs/administration.md).",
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
    oidc: OidcSection = OidcSection()
    service_accounts: ServiceAccountsSection = ServiceAccountsSection()
    tls: TlsSection = TlsSection()
    metrics: MetricsSection = MetricsSection()
    rest: RestSection = RestSection()
    amqp: AmqpSection = AmqpSection()
    management: ManagementSection = ManagementSection()
    grpc: GrpcSection = GrpcSection()
    log: LogSection = LogSection()

    @property
    def amqp_port(self) -> int | None:
        """Return the port of the AMQP listener, or None if it is off."""
        if not self.amqp.enabled:
            return None
        return self.listen.amqp_port or default_amqp_port(has_tls=self.tls.enabled)

    @property
    def management_port(self) -> int | None:
        """Return the port of the management API, or None if it is off."""
        if not self.management.enabled:
            return None
        return self.listen.management_port or default_management_port(has_tls=self.tls.enabled)
