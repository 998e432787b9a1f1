"""Translates `spec.sessions` into broker settings and the Secret values that members mount. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from sybline_operator.json_object import Json
from sybline_operator.resource.part import Part, SecretKeyRef

REDIS_DIRECTORY: Final = "/etc/sybline/redis"  # members find the values of the Secrets there, as files
REDIS_VOLUME: Final = "redis"


class PasswordRef(SecretKeyRef):
    """A reference to a password in a Secret."""

    key: str = "password"


class CaRef(SecretKeyRef):
    """A reference to a CA bundle in a Secret."""

    key: str = "ca.crt"


class Redis(Part):
    """The connection to Redis."""

    mode: Literal["Single", "Sentinel", "Cluster"] = "Single"
    addresses: list[str]
    master_name: str = ""
    username: str = ""
    password_secret_ref: PasswordRef | None = None
    sentinel_username: str = ""
    sentinel_password_secret_ref: PasswordRef | None = None
    ca_secret_ref: CaRef | None = None
    certificate_secret_name: str = ""


class Sessions(Part):
    """The session store."""

    store: Literal["Log", "Redis"] = "Log"
    realm: str = ""
    redis: Redis | None = None  # has no effect with the store Log

    @property
    def used_redis(self) -> Redis | None:
        """Return the connection to Redis, or None if sessions are stored in the log."""
        return self.redis if self.store == "Redis" else None


@dataclass(frozen=True, slots=True)
class SecretValue:
    """A value that members need from a Secret of the user."""

    field: str  # The spec field that names it.
    secret: str
    key: str
    setting: str = ""  # The key in the `redis` section that gets the file's path.
    is_pem: bool = False

    @property
    def file(self) -> str:
        """Return the name of the file in the members' pods."""
        return self.setting.removesuffix("_file")


def redis_values(sessions: Sessions) -> Iterator[SecretValue]:
    """Yield the values that members need to reach Redis."""
    redis = sessions.used_redis
    if redis is None:
        return
    where = "spec.sessions.redis"
    for field, reference, setting in (
        ("passwordSecretRef", redis.password_secret_ref, "password_file"),
        ("sentinelPasswordSecretRef", redis.sentinel_password_secret_ref, "sentinel_password_file"),
        ("caSecretRef", redis.ca_secret_ref, "ca_file"),
    ):
        if reference is not None:
            is_pem = setting == "ca_file"
            yield SecretValue(f"{where}.{field}", reference.name, reference.key, setting, is_pem)
    if secret := redis.certificate_secret_name:
        for key, setting in (("tls.crt", "cert_file"), ("tls.key", "key_file")):
            yield SecretValue(f"{where}.certificateSecretName", secret, key, setting, is_pem=True)


def with_sessions(config: Mapping[str, Any], sessions: Sessions) -> Json:
    """Return the user's settings of members with those that follow from `spec.sessions`."""
    redis, own = sessions.used_redis, config.get("sessions", {})
    # Validation of the settings rejects a section that is not a mapping.
    if redis is None or not isinstance(own, Mapping):
        return dict(config)
    chosen = {
        "master_name": redis.master_name,
        "username": redis.username,
        "sentinel_username": redis.sentinel_username,
        **{value.setting: f"{REDIS_DIRECTORY}/{value.file}" for value in redis_values(sessions)},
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
