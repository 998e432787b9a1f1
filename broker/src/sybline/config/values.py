"""The value types of settings. Each validates a value and describes the allowed values.

All values arrive as text, so they are parsed alike from the file, the environment and the command line.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final, Literal, TypeAlias, TypeVar
from urllib.parse import unquote

from pydantic import AfterValidator, BeforeValidator, Field, SecretStr, StringConstraints

from sybline import limits
from sybline.addresses import check_host_name, check_ipv6, split_address
from sybline.state_machine.versions import FLOOR
from sybline.util.choices import to_choice
from sybline.util.durations import to_seconds
from sybline.util.text import trim

LIVE: Final = "live"  # Marks a setting that is reloaded while the member runs.
COMMON: Final = "common"  # Marks a cluster-wide setting (ADR-0012).
Value = TypeVar("Value")  # A `type` statement would hide the marks below from the metadata of a pydantic field.
Live: TypeAlias = Annotated[Value, LIVE]
Common: TypeAlias = Annotated[Value, LIVE, COMMON]

SECRET_FILE_BYTES_MAX: Final = 2 * limits.SECRET_BYTES_MAX  # This leaves room for whitespace around the secret.
_USER_NAME: Final = re.compile(r"[!-~]+")
_USER_NAME_FORBIDDEN: Final = frozenset(":/%,")
_ORIGIN: Final = re.compile(r"https?://[^/\s,*]+")
_BYTE_UNITS: Final = {"KiB": limits.KIB, "MiB": limits.MIB, "GiB": 1024 * limits.MIB}


@dataclass(frozen=True, slots=True)
class AllowedValues:
    """The allowed values of a key, in words for error lines and the documentation."""

    text: str


def check_secret_text(secret: str) -> None:
    """Check the length of a secret.

    Raises:
        ValueError: it is too long.
    """
    if len(secret.encode()) > limits.SECRET_BYTES_MAX:
        raise ValueError(f"the secret exceeds {limits.SECRET_BYTES_MAX} bytes")


def read_secret_text(raw: bytes) -> str:
    """Return the untrimmed text of a secret file.

    Raises:
        ValueError: it is too long, empty, or not UTF-8.
    """
    if len(raw) > SECRET_FILE_BYTES_MAX:
        raise ValueError(f"the secret exceeds {limits.SECRET_BYTES_MAX} bytes")
    try:
        text = raw.decode()
    except UnicodeDecodeError as error:
        raise ValueError("the secret is not UTF-8") from error
    if not trim(text):
        raise ValueError("the secret is empty")
    check_secret_text(trim(text))
    return text


def _check_listen_host(host: str) -> str:
    if ":" in host:
        check_ipv6(host)
    else:
        check_host_name(host)
    return host


def _check_optional_host_name(name: str) -> str:
    if name:
        check_host_name(name)
    return name


def _check_optional_address(address: str) -> str:
    return _check_peer_address(address) if address else address


def _check_peer_address(address: str) -> str:
    split_address(address)
    return address


def _parse_peers(value: object) -> object:
    """Parse a peer list such as `2=host:port,3=host:port` into a mapping of member id to address."""
    if not isinstance(value, str):
        return value
    peers: dict[str, str] = {}
    for item in value.split(","):
        member, equals, address = item.partition("=")
        if not equals:
            raise ValueError("a peer must be ID=ADDRESS")
        if member.strip() in peers:
            raise ValueError("a member id appears twice in the peer list")
        peers[member.strip()] = address.strip()
    return peers


def _check_path(path: Path | None) -> Path | None:
    if "\0" in str(path):
        raise ValueError("a path must not contain a NUL character")
    return path


def _check_user_name(name: str) -> str:
    if not _USER_NAME.fullmatch(name) or _USER_NAME_FORBIDDEN.intersection(name):
        raise ValueError("a user name must be printable ASCII without space, ':', '/', '%' or ','")
    return name


def _parse_bytes(value: object) -> object:
    """Convert a size such as `16MiB` to bytes. Return other values unchanged, for pydantic to parse."""
    text = str(value)
    for unit, size in _BYTE_UNITS.items():
        number = text.removesuffix(unit).rstrip()
        if number != text and number.isdecimal():
            return int(number) * size
    return value


def _check_origins(text: str) -> str:
    if text not in ("", "*") and not all(_ORIGIN.fullmatch(origin.strip()) for origin in text.split(",")):
        raise ValueError("origins must be '*' or a comma-separated list of http(s)://HOST[:PORT]")
    return text


def split_redis_address(text: str) -> tuple[str, int | None, bool | None, int | None]:
    """Return the host, port, TLS flag and database of `host[:port]`, redis://… or rediss://….

    The last three are None if the address omits them.

    Raises:
        ValueError: it is malformed. Credentials in it are rejected, because settings are printed.
    """
    scheme, slashes, rest = text.partition("://")
    if not slashes:
        host, port = split_address(text)
        return host.strip("[]"), port, None, None
    if scheme not in ("redis", "rediss"):
        raise ValueError("a Redis URL must start with redis:// or rediss://")
    address, _, database = rest.partition("/")
    host, port = split_address(address)
    if database and not (database.isascii() and database.isdecimal()):
        raise ValueError("the path of a Redis URL must be a database number")
    return host.strip("[]"), port, scheme == "rediss", int(database) if database else None


def _check_redis_addresses(text: str) -> str:
    for each in text.split(",") if text else ():
        split_redis_address(each.strip())
    return text


def split_claim_values(text: str) -> tuple[str, ...]:
    """Split a comma-separated setting, such as `oidc.extra_audiences`, into its values."""
    return tuple(text.replace(",", " ").split())


def split_role_mappings(text: str) -> list[tuple[str, str, str]]:
    """Return the value, the role and the virtual host of each `VALUE=ROLE[@VHOST]`. Parts may be percent-encoded.

    Raises:
        ValueError: a mapping is malformed.
    """
    found = []
    for item in text.split(",") if text else ():
        value, _, target = (each.strip() for each in item.rpartition("="))
        role, at, vhost = (each.strip() for each in target.partition("@"))
        if not value or not role or (at and not vhost):
            raise ValueError("a role mapping must be VALUE=ROLE or VALUE=ROLE@VHOST")
        found.append((unquote(value), unquote(role), unquote(vhost)))
    return found


def _check_role_mappings(text: str) -> str:
    split_role_mappings(text)
    return text


def _check_secret(secret: SecretStr) -> SecretStr:
    check_secret_text(secret.get_secret_value())
    return secret


def _choice_validator(*choices: str) -> BeforeValidator:
    return BeforeValidator(lambda value: to_choice(value, choices))


Seconds: TypeAlias = Annotated[float, BeforeValidator(to_seconds)]
Flag: TypeAlias = Annotated[bool, AllowedValues("true or false")]
Port: TypeAlias = Annotated[int, Field(ge=1, le=limits.PORT_MAX), AllowedValues(f"a port from 1 to {limits.PORT_MAX}")]
OptionalPort: TypeAlias = Annotated[
    int | None, Field(ge=1, le=limits.PORT_MAX), AllowedValues(f"a port from 1 to {limits.PORT_MAX}")
]
RestConnections: TypeAlias = Annotated[
    int,
    Field(ge=1, le=limits.REST_CONNECTIONS_MAX),
    AllowedValues(f"a whole number from 1 to {limits.REST_CONNECTIONS_MAX}"),
]
GrpcConnections: TypeAlias = Annotated[
    int,
    Field(ge=1, le=limits.CLIENT_CONNECTIONS_MAX),
    AllowedValues(f"a whole number from 1 to {limits.CLIENT_CONNECTIONS_MAX}"),
]
AmqpConnections: TypeAlias = Annotated[
    int,
    Field(ge=1, le=limits.AMQP_CONNECTIONS_MAX),
    AllowedValues(f"a whole number from 1 to {limits.AMQP_CONNECTIONS_MAX}"),
]
AckTimeout: TypeAlias = Annotated[
    Seconds,
    Field(ge=0, le=limits.TTL_MS_MAX / 1000),
    AllowedValues(f"seconds up to {limits.TTL_MS_MAX // 1000}, or 0 for no timeout"),
]
ServerVersion: TypeAlias = Annotated[
    str, StringConstraints(pattern=r"^([0-9]{1,4}(\.[0-9]{1,4}){2})?$"), AllowedValues("three numbers, such as 3.13.0")
]
VirtualHost: TypeAlias = Annotated[
    str,
    StringConstraints(pattern=r"^[!-~]{1,255}$"),
    AllowedValues("1 to 255 printable ASCII characters without spaces"),
]
Origins: TypeAlias = Annotated[
    str, AfterValidator(_check_origins), AllowedValues("*, or origins such as https://host:port, separated by commas")
]
ListenHost: TypeAlias = Annotated[
    str, AfterValidator(_check_listen_host), AllowedValues("a host name or an IP address")
]
OwnMemberId: TypeAlias = Annotated[
    int | None, Field(ge=1, le=limits.MEMBER_ID_MAX), AllowedValues(f"a whole number from 1 to {limits.MEMBER_ID_MAX}")
]
MemberName: TypeAlias = Annotated[str, AfterValidator(_check_optional_host_name), AllowedValues("a host name")]
OwnAddress: TypeAlias = Annotated[str, AfterValidator(_check_optional_address), AllowedValues("host[:peer port]")]
MemberId: TypeAlias = Annotated[
    int, Field(ge=1, le=limits.MEMBER_ID_MAX), AllowedValues(f"a whole number from 1 to {limits.MEMBER_ID_MAX}")
]
PeerAddress: TypeAlias = Annotated[str, AfterValidator(_check_peer_address)]
Peers: TypeAlias = Annotated[
    Mapping[MemberId, PeerAddress],
    BeforeValidator(_parse_peers),
    Field(max_length=limits.MEMBERS_MAX - 1),
    AllowedValues(
        f"up to {limits.MEMBERS_MAX - 1} other members, each an id (1 to {limits.MEMBER_ID_MAX}) and "
        "host[:peer port]; as a string, 2=host:1111,3=host:1111"
    ),
]
ClusterId: TypeAlias = Annotated[
    str,
    StringConstraints(min_length=1, max_length=limits.CLUSTER_ID_BYTES_MAX, pattern=r"^[A-Za-z0-9._-]+$"),
    AllowedValues(f"1 to {limits.CLUSTER_ID_BYTES_MAX} letters, digits, '.', '_' and '-'"),
]
DirectoryPath: TypeAlias = Annotated[Path, AfterValidator(_check_path), AllowedValues("the path of a directory")]
OptionalFile: TypeAlias = Annotated[Path | None, AfterValidator(_check_path), AllowedValues("the path of a file")]
Secret: TypeAlias = Annotated[
    SecretStr, AfterValidator(_check_secret), AllowedValues(f"1 to {limits.SECRET_BYTES_MAX} bytes of UTF-8")
]
UserName: TypeAlias = Annotated[
    str,
    Field(max_length=limits.USER_NAME_BYTES_MAX),
    AfterValidator(_check_user_name),
    AllowedValues(f"1 to {limits.USER_NAME_BYTES_MAX} printable ASCII characters without space, ':', '/', '%' and ','"),
]
ElectionTimeout: TypeAlias = Annotated[
    Seconds,
    Field(ge=limits.ELECTION_TIMEOUT_S_MIN, le=limits.ELECTION_TIMEOUT_S_MAX),
    AllowedValues(f"seconds from {limits.ELECTION_TIMEOUT_S_MIN:g} to {limits.ELECTION_TIMEOUT_S_MAX:g}"),
]
Heartbeat: TypeAlias = Annotated[
    Seconds,
    Field(ge=limits.HEARTBEAT_S_MIN, le=limits.ELECTION_TIMEOUT_S_MAX),
    AllowedValues(
        f"seconds from {limits.HEARTBEAT_S_MIN:g}, "
        f"at most 1/{limits.HEARTBEATS_PER_ELECTION_MIN} of raft.election_timeout_s"
    ),
]
CheckpointEntries: TypeAlias = Annotated[
    int,
    Field(ge=limits.CHECKPOINT_ENTRIES_MIN, le=limits.CHECKPOINT_ENTRIES_MAX),
    AllowedValues(f"a whole number from {limits.CHECKPOINT_ENTRIES_MIN} to {limits.CHECKPOINT_ENTRIES_MAX}"),
]
ConnectionAge: TypeAlias = Annotated[
    Seconds,
    Field(ge=1, le=limits.CONNECTION_AGE_S_MAX),
    AllowedValues(f"seconds from 1 to {limits.CONNECTION_AGE_S_MAX:.0f}"),
]
AmqpDrainTime: TypeAlias = Annotated[
    Seconds, Field(ge=0, le=limits.AMQP_DRAIN_S_MAX), AllowedValues(f"seconds from 0 to {limits.AMQP_DRAIN_S_MAX:g}")
]
AmqpDrainTurns: TypeAlias = Annotated[
    int,
    Field(ge=1, le=limits.AMQP_DRAIN_TURNS_MAX),
    AllowedValues(f"a whole number from 1 to {limits.AMQP_DRAIN_TURNS_MAX}"),
]
DrainTime: TypeAlias = Annotated[
    Seconds, Field(ge=0, le=limits.DRAIN_S_MAX), AllowedValues(f"seconds from 0 to {limits.DRAIN_S_MAX:g}")
]
TokenDuration: TypeAlias = Annotated[
    Seconds,
    Field(ge=1, le=limits.TOKEN_DURATION_S_MAX),
    AllowedValues(f"seconds from 1 to {limits.TOKEN_DURATION_S_MAX:.0f}"),
]
GrpcEngine: TypeAlias = Annotated[
    Literal["auto", "nghttp2", "grpcio"],
    _choice_validator("auto", "nghttp2", "grpcio"),
    AllowedValues("auto, nghttp2 or grpcio"),
]
SessionStore: TypeAlias = Annotated[
    Literal["log", "redis"], _choice_validator("log", "redis"), AllowedValues("log or redis")
]
Realm: TypeAlias = Annotated[
    str,
    StringConstraints(max_length=limits.CLUSTER_ID_BYTES_MAX, pattern=r"^[A-Za-z0-9._:-]*$"),
    AllowedValues(f"1 to {limits.CLUSTER_ID_BYTES_MAX} letters, digits, '.', '_', ':' and '-'"),
]
ScrubInterval: TypeAlias = Annotated[
    float,
    Field(ge=1, le=limits.SCRUB_INTERVAL_S_MAX),
    AllowedValues(f"seconds from 1 to {limits.SCRUB_INTERVAL_S_MAX:g}"),
]
Outage: TypeAlias = Annotated[
    Seconds,
    Field(ge=0, le=limits.STORE_OUTAGE_S_MAX),
    AllowedValues(f"seconds from 0 to {limits.STORE_OUTAGE_S_MAX:g}"),
]
RedisMode: TypeAlias = Annotated[
    Literal["single", "sentinel", "cluster"],
    _choice_validator("single", "sentinel", "cluster"),
    AllowedValues("single, sentinel or cluster"),
]
RedisAddresses: TypeAlias = Annotated[
    str,
    AfterValidator(_check_redis_addresses),
    AllowedValues(
        "host[:port], redis://host[:port][/database] or rediss://… for TLS, separated by commas, "
        "without user and password"
    ),
]
RedisDatabase: TypeAlias = Annotated[int, Field(ge=0, le=65_535), AllowedValues("a whole number from 0 to 65535")]
RedisName: TypeAlias = Annotated[
    str, StringConstraints(max_length=limits.USER_NAME_BYTES_MAX, pattern=r"^[!-~]*$"), AllowedValues("printable ASCII")
]
Lease: TypeAlias = Annotated[
    Seconds,
    Field(ge=limits.LEASE_S_MIN, le=limits.LEASE_S_MAX),
    AllowedValues(f"seconds from {limits.LEASE_S_MIN:g} to {limits.LEASE_S_MAX:g}"),
]
RetentionGrace: TypeAlias = Annotated[Seconds, Field(ge=0, le=604_800), AllowedValues("seconds from 0 to 604800")]
QueueMessages: TypeAlias = Annotated[
    int, Field(ge=1, le=limits.QUEUE_NUMBER_MAX), AllowedValues(f"a whole number from 1 to {limits.QUEUE_NUMBER_MAX}")
]
QueueBytes: TypeAlias = Annotated[
    int | None,
    BeforeValidator(_parse_bytes),
    Field(ge=1, le=limits.QUEUE_BYTES_MAX),
    AllowedValues("bytes from 1, as in 1073741824 or 1GiB"),
]
QueueDeliveries: TypeAlias = Annotated[
    int | None,
    Field(ge=1, le=limits.QUEUE_NUMBER_MAX),
    AllowedValues(f"a whole number from 1 to {limits.QUEUE_NUMBER_MAX}"),
]
StateVersion: TypeAlias = Annotated[
    int | None,
    Field(ge=FLOOR, le=1_000),
    AllowedValues(
        f"a state version from {FLOOR} to 1000; to end a hold at a lower one, remove it from all members before the "
        "upgrade"
    ),
]
BodyBytes: TypeAlias = Annotated[
    int,
    BeforeValidator(_parse_bytes),
    Field(ge=limits.BODY_BYTES_MIN, le=limits.BODY_BYTES_MAX),
    AllowedValues(f"bytes from {limits.BODY_BYTES_MIN} to {limits.BODY_BYTES_MAX}, as in 16777216 or 16MiB"),
]
DiskMark: TypeAlias = Annotated[
    int,
    BeforeValidator(_parse_bytes),
    Field(ge=limits.DISK_LOW_MARK_BYTES_MIN, le=limits.DISK_LOW_MARK_BYTES_MAX),
    AllowedValues(
        f"bytes from {limits.DISK_LOW_MARK_BYTES_MIN} to {limits.DISK_LOW_MARK_BYTES_MAX}, as in 1073741824 or 1GiB"
    ),
]
DiskRatio: TypeAlias = Annotated[
    float,
    Field(ge=limits.DISK_LOW_MARK_RATIO_MIN, le=limits.DISK_LOW_MARK_RATIO_MAX),
    AllowedValues(f"from {limits.DISK_LOW_MARK_RATIO_MIN:g} to {limits.DISK_LOW_MARK_RATIO_MAX:g}"),
]
MemoryMark: TypeAlias = Annotated[
    int | None,
    BeforeValidator(_parse_bytes),
    Field(ge=limits.MEMORY_HIGH_MARK_BYTES_MIN, le=limits.MEMORY_HIGH_MARK_BYTES_MAX),
    AllowedValues(
        f"bytes from {limits.MEMORY_HIGH_MARK_BYTES_MIN} to {limits.MEMORY_HIGH_MARK_BYTES_MAX}, "
        "as in 2147483648 or 2GiB"
    ),
]
MemoryRatio: TypeAlias = Annotated[
    float,
    Field(ge=limits.MEMORY_HIGH_MARK_RATIO_MIN, le=limits.MEMORY_HIGH_MARK_RATIO_MAX),
    AllowedValues(f"from {limits.MEMORY_HIGH_MARK_RATIO_MIN:g} to {limits.MEMORY_HIGH_MARK_RATIO_MAX:g}"),
]
ClientAuth: TypeAlias = Annotated[
    Literal["required", "optional", "none"],
    _choice_validator("required", "optional", "none"),
    AllowedValues("required, optional or none"),
]
ClientLogin: TypeAlias = Annotated[
    Literal["none", "common_name", "distinguished_name", "dns", "email", "uri"],
    _choice_validator("none", "common_name", "distinguished_name", "dns", "email", "uri"),
    AllowedValues("none, common_name, distinguished_name, dns, email or uri"),
]
ClaimText: TypeAlias = Annotated[
    str,
    StringConstraints(max_length=limits.SUBJECT_BYTES_MAX, pattern=r"^[!-~]*$"),
    AllowedValues(f"up to {limits.SUBJECT_BYTES_MAX} printable ASCII characters without spaces"),
]
ClaimTexts: TypeAlias = Annotated[
    str,
    StringConstraints(pattern=r"^([!-+\--~]+( *, *[!-+\--~]+)*)?$"),
    AllowedValues("values of printable ASCII without spaces, separated by commas"),
]
HttpsUrl: TypeAlias = Annotated[str, StringConstraints(pattern=r"^https://[!-~]+$"), AllowedValues("an https URL")]
RoleMappings: TypeAlias = Annotated[
    str, AfterValidator(_check_role_mappings), AllowedValues("VALUE=ROLE or VALUE=ROLE@VHOST, separated by commas")
]
PeerIdentity: TypeAlias = Annotated[
    str,
    StringConstraints(max_length=limits.TLS_IDENTITY_BYTES_MAX, pattern=r"^[A-Za-z][A-Za-z0-9+.-]*:[!-~]+$"),
    AllowedValues(f"a URI of up to {limits.TLS_IDENTITY_BYTES_MAX} printable ASCII characters"),
]
TlsCheck: TypeAlias = Annotated[
    Seconds,
    Field(ge=limits.TLS_CHECK_S_MIN, le=limits.TLS_CHECK_S_MAX),
    AllowedValues(f"seconds from {limits.TLS_CHECK_S_MIN:g} to {limits.TLS_CHECK_S_MAX:g}"),
]
LogLevel: TypeAlias = Annotated[
    Literal["debug", "info", "warning", "error"],
    _choice_validator("debug", "info", "warning", "error"),
    AllowedValues("debug, info, warning or error"),
]
