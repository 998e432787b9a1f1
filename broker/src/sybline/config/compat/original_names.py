"""Maps the environment variables of earlier versions to settings.

No such variable is ignored silently: it sets a key, fails the startup with a reason, or causes one warning.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from pydantic import TypeAdapter, ValidationError

from sybline import limits
from sybline.config.keys import KEYS
from sybline.config.problems import format_invalid_value, quote_value
from sybline.config.sources import ALTERNATIVES, RawSetting, SourceValues, is_kubernetes_service_link
from sybline.util.text import trim

# The first name that is set wins.
ALIASES: Final[tuple[tuple[str, str], ...]] = (
    ("SERVER_PORT", "listen.grpc_port"),
    ("PROM_PORT", "listen.http_port"),
    ("RAFT_PORT", "listen.peer_port"),
    ("LISTEN_HOST", "listen.host"),
    ("RAFT_NODE_ID", "member.id"),
    ("DATA_DIR", "member.data_dir"),
    ("RAFT_VOL_DIR", "member.data_dir"),
    ("CLUSTER_SECRET", "peer.secret"),
    ("CLUSTER_SECRET_FILE", "peer.secret_file"),
    ("ELECTION_TIMEOUT", "raft.election_timeout_s"),
    ("HEARTBEAT_TIMEOUT", "raft.heartbeat_s"),
    ("SNAPSHOT_THRESHOLD", "raft.checkpoint_entries"),
    ("SYBLINE_ADMIN_USER", "admin.username"),
    ("SYBLINE_ADMIN_PASSWORD", "admin.password"),
    ("SYBLINE_ADMIN_PASSWORD_FILE", "admin.password_file"),
    ("TOKEN_DURATION", "sessions.token_duration_s"),
    ("NODE_TTL", "queues.lease_s"),
    ("TLS_ENABLED", "tls.enabled"),
    ("TLS_CERT_DIR", "tls.directory"),
    ("TLS_CLIENT_AUTH", "tls.client_auth"),
    ("SALT", "passwords.pepper"),
    ("SALT_FILE", "passwords.pepper_file"),
)
# These apply only if Redis is the session store. Old deployments may still set them although their Redis is gone.
REDIS_ALIASES: Final[tuple[tuple[str, str], ...]] = (
    ("REDIS_IP", "redis.addresses"),
    ("REDIS_DATABASE", "redis.database"),
    ("REDIS_PASSWORD", "redis.password"),
    ("REDIS_PASSWORD_FILE", "redis.password_file"),
    ("REDIS_MODE", "redis.mode"),
    ("REDIS_USERNAME", "redis.username"),
    ("REDIS_TLS", "redis.tls"),
    ("REDIS_PREFIX", "sessions.realm"),
)
_NO_REDIS: Final = "members replicate sessions themselves, Redis is not used; sessions.store: redis changes that"
_NO_K8S: Final = "it has no effect unless K8S_AUTO is true"
_OWN_BATCHES: Final = (
    "the broker batches commands automatically; "
    f"at most {limits.APPEND_ENTRIES_MAX} entries and {limits.APPEND_BYTES_MAX} bytes a message"
)
WITHOUT_EFFECT: Final[Mapping[str, str]] = {
    "RAFT_BATCH_LIMIT": _OWN_BATCHES,
    "BATCH_LIMIT": _OWN_BATCHES,
    "HOST_IP": "members know each other by their peer addresses",
    "STREAM_BUILD_TIMEOUT": "members reconnect by themselves",
    "STREAM_BUILD_ATTEMPTS": "members reconnect by themselves",
    "APPEND_TIMEOUT": "it follows from the heartbeat",
    "CACHE_LIMIT": "caches have fixed bounds",
    "SNAPSHOT_RETENTION_COUNT": "one checkpoint and the log after it are kept",
    "LEADER_LEASE_TIMEOUT": "it follows from the election timeout",
}
# These appear in earlier documentation. Other programs read some of them too, so they only cause a warning.
NEVER_READ: Final[Mapping[str, str]] = {
    "TLS": "TLS_ENABLED turns TLS on",
    "CERT_FILE": "TLS_CERT_DIR names the directory of the certificates, SYBLINE_TLS__CERT_FILE a single file",
    "KEY_FILE": "TLS_CERT_DIR names the directory of the certificates, SYBLINE_TLS__KEY_FILE a single file",
    "TLS_ENABLED_PROM": "TLS_ENABLED turns TLS on for the metrics, too",
    "TLS_VERIFY_SKIP_PROM": "certificates are always verified",
}
PEER_NAMES: Final = ("NODES", "ADDRESSES")
_PEERS: Final = ", ".join(PEER_NAMES)  # The source name of the key that both variables set.
# HOSTNAME is left out because it is always set.
K8S_NAMES: Final = ("STATEFULSET_NAME", "REPLICA_COUNT", "HEADLESS_SERVICE")
NAMES: Final = frozenset(
    {name for name, _ in (*ALIASES, *REDIS_ALIASES)}
    | {*WITHOUT_EFFECT, *PEER_NAMES, *K8S_NAMES, "TLS_VERIFY_SKIP", "K8S_AUTO", "HOSTNAME"}
)

_SMALL_NUMBER: Final = re.compile(r"[1-9][0-9]{0,8}")
_POD_NAME: Final = re.compile(r"(.+)-(0|[1-9][0-9]{0,4})")
_BOOL: Final = TypeAdapter(bool)


def legacy_variable_for(key: str) -> str | None:
    """Return the legacy environment variable for a setting."""
    return next((name for name, aliased in (*ALIASES, *REDIS_ALIASES) if aliased == key), None)


def read_legacy_variables(environment: Mapping[str, str], *, with_redis: bool) -> SourceValues:
    """Return the values from variables of earlier versions. Empty variables count as missing."""
    texts = {name: trim(environment[name]) for name in NAMES if name in environment}
    present = {name: text for name, text in texts.items() if text and not is_kubernetes_service_link(name, text)}
    reading = SourceValues()
    aliases = (*ALIASES, *REDIS_ALIASES) if with_redis else ALIASES
    _read_aliases({name: RawSetting.read(name, environment[name]) for name in present}, aliases, reading)
    if _read_flag(present, "K8S_AUTO", reading):
        _read_stateful_set(present, reading)
    else:
        _read_peers(present, reading)
        reading.warnings += [f"{name}: {_NO_K8S}" for name in K8S_NAMES if name in present]
    _reject_tls_verify_skip(present, reading)
    _clamp_checkpoint_interval(reading)
    without_effect = {**WITHOUT_EFFECT, **({} if with_redis else dict.fromkeys(dict(REDIS_ALIASES), _NO_REDIS))}
    unread = {
        **{name: why for name, why in without_effect.items() if name in present},
        **_find_ignored_variables(environment),
    }
    reading.warnings += [f"{name}: has no effect: {why}" for name, why in unread.items()]
    return reading


def implied_bootstrap_setting(original: SourceValues) -> SourceValues:
    """Return `member.bootstrap: true` if a legacy environment variable sets the member id.

    Legacy configurations have no bootstrap setting; a member with a configured id is one of the initial voters.
    """
    number = original.given.get("member.id")
    return SourceValues() if number is None else SourceValues({"member.bootstrap": RawSetting(number.name, "true")})


def check_member_id_is_set(given: Mapping[str, RawSetting]) -> list[str]:
    """Return an error if the legacy variables list peers but no member id: the member would wait forever to join."""
    peers = given.get("member.peers")
    has_bootstrap_setting = "member.bootstrap" in given or "member.bootstrap_seed_file" in given
    if peers is None or peers.name != _PEERS or has_bootstrap_setting:
        return []
    return [
        f"RAFT_NODE_ID: missing; with {' and '.join(PEER_NAMES)} each member needs its own id, "
        "unless member.bootstrap says that it joins a cluster"
    ]


def _read_aliases(present: Mapping[str, RawSetting], aliases: Iterable[tuple[str, str]], reading: SourceValues) -> None:
    for name, key in aliases:
        if name not in present:
            continue
        first = reading.given.setdefault(key, present[name])
        if first.value != present[name].value:
            reading.warnings.append(f"{name}: has no effect: {first.name} is set, too")


def _find_ignored_variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: why for name, why in NEVER_READ.items() if trim(environment.get(name, ""))}


def _clamp_checkpoint_interval(reading: SourceValues) -> None:
    """Increase a legacy SNAPSHOT_THRESHOLD that is below the minimum checkpoint interval, with a warning."""
    key, least = "raft.checkpoint_entries", limits.CHECKPOINT_ENTRIES_MIN
    given = reading.given.get(key)
    if given is not None and _SMALL_NUMBER.fullmatch(str(given.value)) and int(str(given.value)) < least:
        reading.given[key] = RawSetting(given.name, str(least))
        reading.warnings.append(f"{given.name}: {given.value} is below the minimum; {least} is used")


def _read_flag(present: Mapping[str, str], name: str, reading: SourceValues) -> bool:
    if name not in present:
        return False
    try:
        return _BOOL.validate_python(present[name])
    except ValidationError:
        reading.problems.append(format_invalid_value(name, present[name], "true or false"))
        return False


def _reject_tls_verify_skip(present: Mapping[str, str], reading: SourceValues) -> None:
    if _read_flag(present, "TLS_VERIFY_SKIP", reading):
        reading.problems.append(
            "TLS_VERIFY_SKIP: true is not allowed: certificates are always verified; "
            "give the members a CA certificate instead"
        )


def _read_peers(present: Mapping[str, str], reading: SourceValues) -> None:
    ids, addresses = (
        [item.strip() for item in present[name].split(",")] if name in present else [] for name in PEER_NAMES
    )
    if len(ids) != len(addresses):
        reading.unusable.add("member.peers")
        reading.problems.append(
            f"{_PEERS}: {len(ids)} ids and {len(addresses)} addresses are not allowed; "
            "allowed: two lists of the same length, the ids and the peer addresses of the other members"
        )
    elif len(set(ids)) != len(ids):
        reading.unusable.add("member.peers")
        reading.problems.append(f"{_PEERS}: {quote_value(present['NODES'])} is not allowed; allowed: each id once")
    elif ids:
        peers = dict(zip(ids, addresses, strict=True))
        reading.given["member.peers"] = RawSetting(_PEERS, peers)


def _read_stateful_set(present: Mapping[str, str], reading: SourceValues) -> None:
    """Derive the member id (pod ordinal + 1) and the peer addresses from the StatefulSet pod's name."""
    reading.warnings += [
        f"{name}: has no effect: K8S_AUTO computes the peers" for name in PEER_NAMES if name in present
    ]
    pod = _read_pod_name(present, reading)
    replicas = _read_replica_count(present, reading)
    service = present.get("HEADLESS_SERVICE")
    if service is None:
        reading.problems.append(
            "HEADLESS_SERVICE: missing; K8S_AUTO needs the name of the StatefulSet's headless Service"
        )
    reading.unusable.add("member.peers")  # It stays unusable until the peers are computed.
    if pod is None or replicas is None or service is None:
        return
    name, ordinal = pod
    if ordinal >= replicas:
        reading.problems.append(
            f"HOSTNAME: {quote_value(present['HOSTNAME'])} is not allowed; "
            f"allowed: an ordinal below REPLICA_COUNT, {replicas}"
        )
        return
    given = reading.given.get("member.id")
    if given is not None and given.value != str(ordinal + 1):
        reading.warnings.append(f"{given.name}: has no effect: K8S_AUTO makes this member {ordinal + 1}")
    reading.given["member.id"] = RawSetting("K8S_AUTO", str(ordinal + 1))
    reading.unusable.clear()
    reading.given["member.peers"] = RawSetting(
        "K8S_AUTO", {str(o + 1): f"{name}-{o}.{service}" for o in range(replicas) if o != ordinal}
    )


def _read_pod_name(present: Mapping[str, str], reading: SourceValues) -> tuple[str, int] | None:
    expected = present.get("STATEFULSET_NAME")
    match = _POD_NAME.fullmatch(present.get("HOSTNAME", ""))
    if match is None or expected not in (None, match[1]):
        reading.problems.append(
            format_invalid_value(
                "HOSTNAME", present.get("HOSTNAME", ""), f"with K8S_AUTO, {expected or '<STATEFULSET_NAME>'}-<ordinal>"
            )
        )
        return None
    return match[1], int(match[2])


def _read_replica_count(present: Mapping[str, str], reading: SourceValues) -> int | None:
    text = present.get("REPLICA_COUNT", "")
    if text.isascii() and text.isdigit() and 1 <= int(text[:9]) <= limits.MEMBERS_MAX:
        return int(text[:9])
    allowed = f"with K8S_AUTO, a whole number from 1 to {limits.MEMBERS_MAX}"
    reading.problems.append(format_invalid_value("REPLICA_COUNT", text, allowed))
    return None


def variables_that_set(keys: Iterable[str]) -> frozenset[str]:
    """Return the environment variables that set these keys or, for a `_file` key, its inline alternative."""
    wanted = set(keys)
    wanted |= {plain for plain, file in ALTERNATIVES.items() if file in wanted}
    names = {KEYS[key].environment_name for key in wanted}
    names |= {name for name, key in (*ALIASES, *REDIS_ALIASES) if key in wanted}
    if "member.peers" in wanted:
        names |= {*PEER_NAMES, *K8S_NAMES, "K8S_AUTO"}
    return frozenset(names)
