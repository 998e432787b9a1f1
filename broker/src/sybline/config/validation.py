"""Validates settings against each other. The parser has already rejected values that are invalid by themselves."""

from collections.abc import Callable, Iterator
from itertools import combinations
from urllib.parse import urlsplit

from sybline import limits
from sybline.addresses import split_address
from sybline.config.compat.original_names import legacy_variable_for
from sybline.config.keys import KEYS, format_setting_value, value_of
from sybline.config.problems import Problem, quote_value
from sybline.config.settings import Settings
from sybline.config.values import split_redis_address
from sybline.conventions.identities import CERTIFICATES, KUBERNETES

Names = Callable[[str], str]  # Maps a key to the name under which it was set.


def format_missing_key(key: str, why: str) -> str:
    """Return the error line for a required key that is missing."""
    return f"{key} ({legacy_variable_for(key) or KEYS[key].environment_name}): missing; {why}"


def find_conflicts(settings: Settings, name_of: Names) -> Iterator[Problem]:
    """Yield a Problem for each cross-setting rule that is violated."""
    yield from _check_heartbeat(settings, name_of)
    yield from _check_ports(settings, name_of)
    yield from _check_peers(settings, name_of)
    yield from _check_secrets(settings)
    yield from _check_tls(settings, name_of)
    yield from _check_login_methods(settings, name_of)
    yield from _check_max_body_size(settings, name_of)
    if settings.sessions.store == "redis":
        yield from _check_redis(settings, name_of)


def _check_heartbeat(settings: Settings, name_of: Names) -> Iterator[Problem]:
    heartbeat, election = "raft.heartbeat_s", "raft.election_timeout_s"
    beats = limits.HEARTBEATS_PER_ELECTION_MIN
    if beats * settings.raft.heartbeat_s > settings.raft.election_timeout_s:
        yield Problem(
            f"{name_of(heartbeat)}: {settings.raft.heartbeat_s:g} is not allowed; allowed: "
            f"at most 1/{beats} of {name_of(election)}, {settings.raft.election_timeout_s:g}",
            frozenset({heartbeat, election}),
        )


def _check_ports(settings: Settings, name_of: Names) -> Iterator[Problem]:
    listen = settings.listen
    ports = {
        "listen.grpc_port": listen.grpc_port,
        "listen.http_port": listen.http_port,
        "listen.rest_port": listen.rest_port,
        "listen.amqp_port": settings.amqp_port,
        "listen.management_port": settings.management_port,
        "listen.peer_port": listen.peer_port,
    }
    for one, other in combinations(ports, 2):
        if ports[one] is not None and ports[one] == ports[other]:
            yield Problem(
                f"{name_of(one)}, {name_of(other)}: both are {ports[one]}; allowed: a different port for each",
                frozenset({one, other}),
            )
    for port, switch in (("listen.amqp_port", "amqp.enabled"), ("listen.management_port", "management.enabled")):
        if value_of(settings, port) is not None and not value_of(settings, switch):
            yield Problem(
                f"{name_of(port)}: has no effect without {switch}; set that to true, or remove the port",
                frozenset({port, switch}),
            )


def _check_peers(settings: Settings, name_of: Names) -> Iterator[Problem]:
    key, own = "member.peers", settings.member.id
    if settings.member.bootstrap and own is None:
        yield Problem(
            format_missing_key("member.id", "with member.bootstrap each initial member needs an id"),
            frozenset({"member.id", "member.bootstrap"}),
        )
    if own in settings.member.peers:
        yield Problem(
            f"{name_of(key)}: {own} is not allowed; allowed: ids of the other members, {name_of('member.id')} is {own}",
            frozenset({key, "member.id"}),
        )
    client_port = settings.listen.grpc_port
    owners: dict[tuple[str, int], int] = {}
    for member, address in settings.member.peers.items():
        host, port = split_address(address)
        if port == client_port:
            yield Problem(
                f"{name_of(key)}: {quote_value(address)} is not allowed: {client_port} is the client port "
                "(SERVER_PORT); allowed: host[:peer port], the RAFT_PORT of the other member",
                frozenset({key, "listen.grpc_port"}),
            )
        first = owners.setdefault((host, port or settings.listen.peer_port), member)
        if first != member:
            yield Problem(
                f"{name_of(key)}: {quote_value(address)} is not allowed for members {first} and {member}; "
                "allowed: a different address for each",
                frozenset({key, "listen.peer_port"}),
            )


def _check_secrets(settings: Settings) -> Iterator[Problem]:
    """Check that an admin password and peer authentication are configured, except in development mode."""
    peer, admin = settings.peer, settings.admin
    has_password = bool(admin.password.get_secret_value() or admin.password_file)
    if admin.generate_password and not has_password:
        yield Problem(
            format_missing_key("admin.password_file", "admin.generate_password needs a file to write the password to"),
            frozenset({"admin.password_file", "admin.generate_password"}),
        )
    if settings.development:
        return
    has_proof = bool(settings.tls.enabled or peer.secret.get_secret_value() or peer.secret_file)
    is_alone = settings.member.bootstrap and not settings.member.peers
    if not (is_alone or has_proof):
        yield Problem(
            format_missing_key("peer.secret", "a shared secret or TLS is required to have peers or to join a cluster"),
            # `member.peers` is left out, because the secret is required even if the peers are invalid.
            frozenset({"peer.secret", "peer.secret_file", "member.bootstrap", "tls.enabled", "development"}),
        )
    if not (has_password or admin.generate_password):
        yield Problem(
            format_missing_key(
                "admin.password",
                "the first administrator needs a password: set it, or admin.password_file "
                "(SYBLINE_ADMIN_PASSWORD_FILE), or admin.generate_password",
            ),
            frozenset({"admin.password", "admin.password_file", "admin.generate_password", "development"}),
        )


def _check_max_body_size(settings: Settings, name_of: Names) -> Iterator[Problem]:
    """Check the maximum message size against the memory watermark and the election timeout."""
    key, body_bytes = "limits.body_bytes_max", settings.limits.body_bytes_max
    mark, mark_bytes = "limits.memory_high_mark_bytes", settings.limits.memory_high_mark_bytes
    if mark_bytes is not None and body_bytes * limits.MEMORY_PER_BODY_MIN > mark_bytes:
        yield Problem(
            f"{name_of(key)}: {body_bytes} is not allowed; allowed: at most "
            f"1/{limits.MEMORY_PER_BODY_MIN} of {name_of(mark)}, {mark_bytes}",
            frozenset({key, mark}),
        )
    election, followers = "raft.election_timeout_s", len(settings.member.peers)
    sent_s = body_bytes * followers / limits.PEER_BYTES_PER_S
    if body_bytes > limits.BODY_BYTES_DEFAULT and 2 * sent_s > settings.raft.election_timeout_s:
        yield Problem(
            f"{name_of(key)}: {body_bytes} is not allowed; allowed: a size that can be sent to {followers} members "
            f"within half of {name_of(election)}, {settings.raft.election_timeout_s:g} s, "
            f"over 1 Gbit/s: it takes {sent_s:.2g} s",
            frozenset({key, election, "member.peers"}),
        )


def _check_tls(settings: Settings, name_of: Names) -> Iterator[Problem]:
    yield from _check_both_or_neither(settings, name_of, "tls.peer_cert_file", "tls.peer_key_file")
    asked = "metrics.require_client_cert"
    if settings.metrics.require_client_cert and not settings.tls.enabled:
        yield Problem(
            f"{name_of(asked)}: true is not allowed without TLS; allowed: with tls.enabled",
            frozenset({asked, "tls.enabled"}),
        )


def _check_login_methods(settings: Settings, name_of: Names) -> Iterator[Problem]:
    oidc, issuer, audience, login = settings.oidc, "oidc.issuer", "service_accounts.audience", "tls.client_login"
    for section, switch in (("oidc.", issuer), ("service_accounts.", audience)):
        keys = (key for key in KEYS if key.startswith(section) and not value_of(settings, switch))
        if given := [key for key in keys if format_setting_value(value_of(settings, key)) != KEYS[key].default]:
            yield Problem(
                format_missing_key(switch, f"{name_of(given[0])} has no effect without it"), frozenset({switch, *given})
            )
    if oidc.issuer and not oidc.audience:
        why = "without it, the tokens for any other service would be valid here"
        yield Problem(format_missing_key("oidc.audience", why), frozenset({issuer, "oidc.audience"}))
    if oidc.issuer in (KUBERNETES, CERTIFICATES) or (
        oidc.issuer and not (oidc.jwks_file or oidc.jwks_url or _is_https_url(oidc.issuer))
    ):
        yield Problem(
            f"{name_of(issuer)}: {quote_value(oidc.issuer)} is not allowed; "
            "allowed: an https URL, or any URL with oidc.jwks_file or oidc.jwks_url",
            frozenset({issuer, "oidc.jwks_file", "oidc.jwks_url"}),
        )
    if oidc.jwks_url and (oidc.jwks_file or not _is_https_url(oidc.jwks_url)):
        yield Problem(
            f"{name_of('oidc.jwks_url')}: {quote_value(oidc.jwks_url)} is not allowed; "
            "allowed: an https URL, unless the keys come from a file",
            frozenset({"oidc.jwks_url", "oidc.jwks_file"}),
        )
    for key in ("oidc.audience_claim", "oidc.subject_claims"):
        if not value_of(settings, key):
            yield Problem(format_missing_key(key, "every token needs an audience and a subject"), frozenset({key}))
    for key in () if oidc.scope_permissions else ("oidc.scope_prefix", "oidc.scopes_claim"):
        if value_of(settings, key):
            text = f"{name_of(key)}: has no effect while {name_of('oidc.scope_permissions')} is false"
            yield Problem(text, frozenset({key, "oidc.scope_permissions"}))
    if "kubernetes.default" in settings.service_accounts.audience:
        yield Problem(
            f"{name_of(audience)}: the API server's audience is not allowed; allowed: a dedicated one, such as sybline",
            frozenset({audience}),
        )
    tls = settings.tls
    for key, is_set in ((login, tls.client_login != "none"), ("tls.login_ca_file", tls.login_ca_file is not None)):
        if is_set and (not tls.enabled or tls.client_auth == "none"):
            yield Problem(
                f"{name_of(key)}: needs tls.enabled, and tls.client_auth optional or required",
                frozenset({key, "tls.enabled", "tls.client_auth"}),
            )


def _is_https_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        return text.startswith("https://") and bool(url.hostname) and url.port != 0
    except ValueError:  # The host or the port is malformed.
        return False


def _check_both_or_neither(settings: Settings, name_of: Names, certificate: str, key: str) -> Iterator[Problem]:
    given = [path for path in (certificate, key) if value_of(settings, path) is not None]
    if len(given) == 1:
        lacking = key if given == [certificate] else certificate
        why = f"{name_of(given[0])} is set, and a certificate and its key go together"
        yield Problem(format_missing_key(lacking, why), frozenset({certificate, key}))


def _check_redis(settings: Settings, name_of: Names) -> Iterator[Problem]:
    """Check the Redis settings. Reachability is not checked, because a member starts without Redis."""
    redis, store = settings.redis, "sessions.store"
    if not settings.sessions.realm:
        why = "clusters with the same realm accept each other's sessions, so choose a name"
        yield Problem(format_missing_key("sessions.realm", why), frozenset({store, "sessions.realm"}))
    where = "redis.addresses"
    addresses = [split_redis_address(each.strip()) for each in redis.addresses.split(",") if each.strip()]
    if not addresses:
        yield Problem(format_missing_key(where, f"{name_of(store)} is redis"), frozenset({store, where}))
    if redis.mode == "single" and len(addresses) > 1:
        yield Problem(
            f"{name_of(where)}: {len(addresses)} addresses are not allowed; allowed: one, "
            "or redis.mode sentinel or cluster",
            frozenset({where, "redis.mode"}),
        )
    if redis.mode == "sentinel" and not redis.master_name:
        why = "Sentinel needs the name of the master"
        yield Problem(format_missing_key("redis.master_name", why), frozenset({"redis.master_name", "redis.mode"}))
    databases = {redis.database, *(database for *_, database in addresses if database is not None)}
    if redis.mode == "cluster" and databases != {0}:
        yield Problem(
            f"{name_of('redis.database')}: {max(databases)} is not allowed; allowed with Redis Cluster: 0",
            frozenset({where, "redis.database", "redis.mode"}),
        )
    if len({has_tls for _, _, has_tls, _ in addresses}) > 1 or (
        redis.tls and any(each[2] is False for each in addresses)
    ):
        yield Problem(
            f"{name_of(where)}: some use TLS and some do not; allowed: all or none",
            frozenset({where, "redis.tls"}),
        )
    yield from _check_both_or_neither(settings, name_of, "redis.cert_file", "redis.key_file")
    has_tls = redis.tls or any(each[2] for each in addresses)
    for name, file in (("redis.ca_file", redis.ca_file), ("redis.cert_file", redis.cert_file)):
        if file is not None and not has_tls:
            yield Problem(
                f"{name_of(name)}: has no effect without TLS; set redis.tls, or an address that begins with rediss://",
                frozenset({name, where, "redis.tls"}),
            )
