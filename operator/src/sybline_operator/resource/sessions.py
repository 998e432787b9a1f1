"""Translates `spec.sessions` into broker settings and the Secret values that members mount. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal

from sybline_operator.json_object import Json
from sybline_operator.resource.part import ObjectName, SchemaModel, SecretKeyRef
from sybline_operator.resource.schema import Rule, Schema, field

REDIS_DIRECTORY: Final = "/etc/sybline/redis"  # members find the values of the Secrets there, as files
REDIS_VOLUME: Final = "redis"
RedisName = Annotated[str, Schema(max_length=128, pattern="^[!-~]+$")]


class PasswordRef(SecretKeyRef):
    """A reference to a password in a Secret."""

    key: ObjectName = field("Key of the password in the Secret.", "password")


class CaRef(SecretKeyRef):
    """A reference to a CA bundle in a Secret."""

    key: ObjectName = field("Key of the CAs in the Secret.", "ca.crt")


class Redis(SchemaModel):
    """The connection to Redis."""

    mode: Literal["Single", "Sentinel", "Cluster"] = field(
        "Redis topology, which is Single (one server), Sentinel or Cluster (Redis Cluster).", "Single"
    )
    addresses: list[
        Annotated[
            str,
            Schema(
                min_length=1,
                max_length=300,
                rules=[
                    Rule(
                        "self.matches('^(rediss?://)?[^/@, ]+(/[0-9]+)?$')",
                        "an address is host[:port], or rediss://host[:port] for TLS, without user and password",
                    )
                ],
            ),
        ]
    ] = field(
        "The server, the Sentinels, or some nodes of the Redis Cluster: host[:port], or rediss://host[:port] for "
        "TLS. A number after the port chooses a database, as in redis://host:6379/2.",
        min_items=1,
        max_items=32,
    )
    master_name: RedisName = field("Master name that the Sentinels monitor.", "")
    username: RedisName = field("Redis ACL user. Defaults to the default user.", "")
    password_secret_ref: PasswordRef | None = field("Secret with the Redis password. Defaults to no password.", None)
    sentinel_username: RedisName = field("Sentinel ACL user. Defaults to the default user.", "")
    sentinel_password_secret_ref: PasswordRef | None = field(
        "Secret with the Sentinel password. Defaults to no password.", None
    )
    ca_secret_ref: CaRef | None = field(
        "Secret with the CAs that verify the Redis certificate. Defaults to the CAs in the broker image.", None
    )
    certificate_secret_name: ObjectName = field(
        "Secret with the client certificate that members present to Redis, in tls.crt and tls.key. Defaults to none.",
        "",
    )
    rules = (
        Rule(
            "size(self.addresses) == 1 || self.mode != 'Single'",
            "sessions.redis.addresses has several addresses, so sessions.redis.mode is Sentinel or Cluster",
        ),
        Rule(
            "has(self.masterName) == (self.mode == 'Sentinel')",
            "sessions.redis.masterName is needed with the mode Sentinel, and only there",
        ),
        Rule(
            "self.addresses.all(each, each.startsWith('rediss://')) || !(has(self.caSecretRef) || "
            "has(self.certificateSecretName))",
            "certificates are used only with TLS, so each of sessions.redis.addresses must begin with rediss://",
        ),
    )


class Sessions(SchemaModel):
    """The session store."""

    store: Literal["Log", "Redis"] = field(
        "Log stores sessions in the replicated log, and Redis in Redis. A change triggers a rolling restart, and "
        "clients log in again.",
        "Log",
    )
    realm: str = field(
        "Clusters with the same Redis and the same realm accept each other's logins, so a user name must mean the "
        "same user in all of them.",
        "",
        max_length=128,
        pattern="^[A-Za-z0-9._:-]+$",
    )
    redis: Redis | None = field("Connection to Redis. The Secrets must be in this namespace.", None)
    rules = (
        Rule(
            "self.store != 'Redis' || has(self.redis)",
            "with the store Redis, sessions.redis.addresses says where it is",
        ),
        Rule(
            "self.store != 'Redis' || has(self.realm)",
            "with the store Redis, choose a sessions.realm; clusters with the same realm accept each other's logins",
        ),
    )

    @property
    def redis_if_selected(self) -> Redis | None:
        """Return the Redis connection settings, or None if sessions are stored in the Raft log."""
        return self.redis if self.store == "Redis" else None


@dataclass(frozen=True, slots=True)
class SecretValue:
    """A reference to a key of a user-provided Secret that members need."""

    field: str  # The spec field that names it.
    secret: str
    key: str
    setting: str = ""  # The key in the section `redis`, `oidc` or `tls` that gets the file's path.
    is_pem: bool = False

    @property
    def file(self) -> str:
        """Return the name of the file in the members' pods."""
        return self.setting.removesuffix("_file")


def redis_secret_values(sessions: Sessions) -> Iterator[SecretValue]:
    """Yield references to the passwords and certificates that members need for Redis."""
    redis = sessions.redis_if_selected
    if redis is None:
        return
    where = "spec.sessions.redis"
    for key, reference, setting in (
        ("passwordSecretRef", redis.password_secret_ref, "password_file"),
        ("sentinelPasswordSecretRef", redis.sentinel_password_secret_ref, "sentinel_password_file"),
        ("caSecretRef", redis.ca_secret_ref, "ca_file"),
    ):
        if reference is not None:
            is_pem = setting == "ca_file"
            yield SecretValue(f"{where}.{key}", reference.name, reference.key, setting, is_pem)
    if secret := redis.certificate_secret_name:
        for key, setting in (("tls.crt", "cert_file"), ("tls.key", "key_file")):
            yield SecretValue(f"{where}.certificateSecretName", secret, key, setting, is_pem=True)


def with_session_store_settings(config: Mapping[str, Any], sessions: Sessions) -> Json:
    """Return the user's broker settings merged with the settings derived from `spec.sessions`."""
    redis, own = sessions.redis_if_selected, config.get("sessions", {})
    # Validation of the settings rejects a section that is not a mapping.
    if redis is None or not isinstance(own, Mapping):
        return dict(config)
    chosen = {
        "master_name": redis.master_name,
        "username": redis.username,
        "sentinel_username": redis.sentinel_username,
        **{value.setting: f"{REDIS_DIRECTORY}/{value.file}" for value in redis_secret_values(sessions)},
    }
    return {
        **config,
        "sessions": {**own, "store": "redis", "realm": sessions.realm},
        "redis": {
            "mode": redis.mode.lower(),
            "addresses": ",".join(redis.addresses),
            **{key: value for key, value in chosen.items() if value},
        },
    }
