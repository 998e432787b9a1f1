"""Loading settings from file, environment and command line: precedence and error reporting."""

from collections.abc import Mapping
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline.client.connections.environment import URL_VARIABLE
from sybline.config import ConfigError, LoadedSettings, load_settings
from sybline.config.compat.original_names import NAMES
from sybline.config.keys import KEYS, format_setting_value, value_of
from tests.support.repository import ROOT

ENOUGH = {"SYBLINE_MEMBER__BOOTSTRAP": "true", "RAFT_NODE_ID": "3", "SYBLINE_ADMIN_PASSWORD": "password"}
WITH_PEERS = {**ENOUGH, "NODES": "1,2", "ADDRESSES": "one:1111,two", "CLUSTER_SECRET": "s"}
BODY, MEMORY = "SYBLINE_LIMITS__BODY_BYTES_MAX", "SYBLINE_LIMITS__MEMORY_HIGH_MARK_BYTES"
AMQP, AMQP_PORT = {"SYBLINE_AMQP__ENABLED": "true"}, "SYBLINE_LISTEN__AMQP_PORT"


def load(environment: Mapping[str, str]) -> LoadedSettings:
    return load_settings(None, environment)


def problems(environment: Mapping[str, str], path: Path | None = None) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as error:
        load_settings(path, environment)
    return error.value.problems


def write(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "member.yaml"
    path.write_text(text)
    return path


def test_the_client_port_is_2221_whatever_the_member_id_is() -> None:
    settings = load({**ENOUGH, "RAFT_NODE_ID": "3"}).settings
    assert (settings.member.id, settings.listen.grpc_port) == (3, 2221)


@pytest.mark.parametrize(
    ("changed", "port"),
    [
        ({}, None),
        ({"SERVER_PORT": "5672"}, None),
        (AMQP, 5672),
        ({**AMQP, "TLS_ENABLED": "true"}, 5671),
        ({**AMQP, "TLS_ENABLED": "true", AMQP_PORT: "6672"}, 6672),
    ],
)
def test_amqp_port_is_opt_in_and_its_default_depends_on_tls(changed: dict[str, str], port: int | None) -> None:
    assert load({**ENOUGH, **changed}).settings.amqp_port == port


def test_the_command_line_wins_over_environment_over_file_over_default(tmp_path: Path) -> None:
    path = write(tmp_path, "listen: {grpc_port: 3001, http_port: 3002, peer_port: 3003}")
    environment = {**ENOUGH, "SYBLINE_LISTEN__GRPC_PORT": "4001", "PROM_PORT": "4002"}
    loaded = load_settings(path, environment, {"listen.grpc_port": "5001"})
    listen = loaded.settings.listen
    assert (listen.grpc_port, listen.http_port, listen.peer_port) == (5001, 4002, 3003)
    assert listen.host == "0.0.0.0"
    assert loaded.names["listen.grpc_port"] == "--set listen.grpc_port"
    assert loaded.names["listen.http_port"] == "PROM_PORT"
    assert loaded.names["listen.peer_port"] == f"listen.peer_port ({path} line 1)"
    assert "listen.host" not in loaded.names


def test_sybline_config_variable_selects_the_settings_file(tmp_path: Path) -> None:
    path = write(tmp_path, "log: {level: error}")
    assert load({**ENOUGH, "SYBLINE_CONFIG": str(path)}).settings.log.level == "error"


BASICS = {"member.id": "9", "development": "1", "admin.password": "p", "peer.secret": "s"}
NEEDS = {  # keys that mean nothing alone
    "sessions.store": {"sessions.realm": "shop", "redis.addresses": "redis"},
    "tls.peer_cert_file": {"tls.peer_key_file": "/peers/tls.key"},
    "tls.peer_key_file": {"tls.peer_cert_file": "/peers/tls.crt"},
    "metrics.require_client_cert": {"tls.enabled": "true"},
    **{key: {"oidc.issuer": "https://a.test", "oidc.audience": "a"} for key in KEYS if key.startswith("oidc.")},
    **{
        key: {"oidc.issuer": "https://a.test", "oidc.audience": "a", "oidc.scope_permissions": "true"}
        for key in ("oidc.scope_prefix", "oidc.scopes_claim")
    },
    **{key: {"service_accounts.audience": "a"} for key in KEYS if key.startswith("service_accounts.")},
    "tls.login_ca_file": {"tls.enabled": "true"},
    "tls.client_login": {"tls.enabled": "true"},
    "listen.amqp_port": {"amqp.enabled": "true"},
    "listen.management_port": {"management.enabled": "true"},
}
VALUES = {  # as written: as shown again
    "development": ("yes", "true"),
    "definitions_file": ("cluster.yaml", "cluster.yaml"),
    "member.bootstrap": ("yes", "true"),
    "member.id": ("7", "7"),
    "member.name": ("broker-0", "broker-0"),
    "member.bootstrap_seed_file": ("/etc/sybline/seed", "/etc/sybline/seed"),
    "member.max_state_version": ("500", "500"),
    "member.recovery_file": ("/etc/sybline/recovery", "/etc/sybline/recovery"),
    "member.address": ("[fd00::7]:1111", "[fd00::7]:1111"),
    "member.cluster_id": ("orders", "orders"),
    "member.peers": ("2=two:2,1=one", "1=one:1111,2=two:2"),
    "member.data_dir": ("/data", "/data"),
    "listen.host": ("::1", "::1"),
    "listen.grpc_port": ("3001", "3001"),
    "listen.http_port": ("3002", "3002"),
    "listen.peer_port": ("3003", "3003"),
    "peer.secret": ("x", "(set)"),
    "peer.secret_file": ("FILE", "FILE"),
    "raft.election_timeout_s": ("2", "2"),
    "raft.heartbeat_s": ("0.25", "0.25"),
    "raft.checkpoint_entries": ("5000", "5000"),
    "admin.username": ("root", "root"),
    "admin.password": ("x", "(set)"),
    "admin.password_file": ("FILE", "FILE"),
    "admin.reset_file": ("FILE", "FILE"),
    "admin.generate_password": ("on", "true"),
    "sessions.token_duration_s": ("3600", "3600"),
    "sessions.store": ("redis", "redis"),
    "sessions.realm": ("shop", "shop"),
    "sessions.outage_s": ("60", "60"),
    "redis.mode": ("cluster", "cluster"),
    "redis.addresses": ("rediss://a,rediss://b:1", "rediss://a,rediss://b:1"),
    "redis.master_name": ("sessions", "sessions"),
    "redis.database": ("3", "3"),
    "redis.username": ("sybline", "sybline"),
    "redis.password": ("x", "(set)"),
    "redis.password_file": ("FILE", "FILE"),
    "redis.sentinel_username": ("sybline", "sybline"),
    "redis.sentinel_password": ("x", "(set)"),
    "redis.sentinel_password_file": ("FILE", "FILE"),
    "redis.tls": ("on", "true"),
    "redis.ca_file": ("/redis/ca.crt", "/redis/ca.crt"),
    "redis.cert_file": ("/redis/tls.crt", "/redis/tls.crt"),
    "redis.key_file": ("/redis/tls.key", "/redis/tls.key"),
    "queues.lease_s": ("0.5", "0.5"),
    "queues.retention_grace_s": ("1h", "3600"),
    "queues.messages": ("500", "500"),
    "queues.bytes": ("1GiB", "1073741824"),
    "queues.deliveries": ("5", "5"),
    "limits.body_bytes_max": ("16 MiB", "16777216"),
    "limits.disk_low_mark_bytes": ("2GiB", "2147483648"),
    "limits.disk_low_mark_ratio": ("0.1", "0.1"),
    "limits.memory_high_mark_bytes": ("500000000", "500000000"),
    "limits.memory_high_mark_ratio": ("0.7", "0.7"),
    "passwords.pepper": ("x", "(set)"),
    "passwords.pepper_file": ("FILE", "FILE"),
    "tls.enabled": ("on", "true"),
    "tls.directory": ("/certificates", "/certificates"),
    "tls.ca_file": ("/tls/ca.crt", "/tls/ca.crt"),
    "tls.cert_file": ("/tls/tls.crt", "/tls/tls.crt"),
    "tls.key_file": ("/tls/tls.key", "/tls/tls.key"),
    "oidc.issuer": ("https://b.test", "https://b.test"),
    "oidc.audience": ("mq", "mq"),
    "oidc.extra_audiences": ("a,b", "a,b"),
    "oidc.audience_claim": ("client_id", "client_id"),
    "oidc.subject_claims": ("upn,appid", "upn,appid"),
    "oidc.jwks_url": ("https://b.test/keys", "https://b.test/keys"),
    "oidc.scope_permissions": ("true", "true"),
    "oidc.jwks_file": ("FILE", "FILE"),
    "oidc.ca_file": ("FILE", "FILE"),
    "oidc.scope_prefix": ("none", "none"),
    "oidc.scopes_claim": ("roles", "roles"),
    "oidc.username_claim": ("email", "email"),
    "oidc.roles_claim": ("teams", "teams"),
    "oidc.roles": ("a=ROOT,b=ADMIN@eu", "a=ROOT,b=ADMIN@eu"),
    "service_accounts.audience": ("mq", "mq"),
    "service_accounts.outlive_token": ("true", "true"),
    "service_accounts.api_url": ("https://api.test", "https://api.test"),
    "service_accounts.directory": ("own", "own"),
    "tls.login_ca_file": ("FILE", "FILE"),
    "tls.client_login": ("uri", "uri"),
    "tls.client_auth": ("required", "required"),
    "tls.client_ca_file": ("/tls/clients.crt", "/tls/clients.crt"),
    "tls.peer_ca_file": ("/peers/ca.crt", "/peers/ca.crt"),
    "tls.peer_cert_file": ("/peers/tls.crt", "/peers/tls.crt"),
    "tls.peer_key_file": ("/peers/tls.key", "/peers/tls.key"),
    "tls.peer_identity": ("spiffe://prod/sybline", "spiffe://prod/sybline"),
    "tls.check_s": ("0.5", "0.5"),
    "storage.compress_cold": ("on", "true"),
    "storage.scrub_interval_s": ("2.5", "2.5"),
    "metrics.require_client_cert": ("on", "true"),
    "rest.enabled": ("off", "false"),
    "rest.on_http_port": ("off", "false"),
    "rest.max_connections": ("50", "50"),
    "listen.rest_port": ("7979", "7979"),
    "rest.origins": ("https://a.test,https://b.test", "https://a.test,https://b.test"),
    "amqp.enabled": ("on", "true"),
    "amqp.virtual_host": ("shop/eu", "shop/eu"),
    "amqp.server_version": ("3.13.0", "3.13.0"),
    "amqp.max_connections": ("50", "50"),
    "amqp.drain_s": ("900", "900"),
    "amqp.drain_turns": ("3", "3"),
    "amqp.consumer_timeout_s": ("7200", "7200"),
    "listen.amqp_port": ("6672", "6672"),
    "grpc.engine": ("grpcio", "grpcio"),
    "management.enabled": ("on", "true"),
    "listen.management_port": ("16672", "16672"),
    "grpc.max_connections": ("50", "50"),
    "grpc.reflection": ("no", "false"),
    "grpc.connection_age_s": ("60", "60"),
    "grpc.drain_s": ("120", "120"),
    "grpc.shared_address": ("yes", "true"),
    "log.level": ("debug", "debug"),
}

REDIS = {"SYBLINE_SESSIONS__STORE": "redis", "SYBLINE_SESSIONS__REALM": "shop", "REDIS_IP": "redis"}


@pytest.mark.slow
@pytest.mark.parametrize("key", KEYS)
def test_every_setting_loads_from_environment_and_file_and_non_secrets_from_flags(key: str, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("content")
    value, shown = (text.replace("FILE", str(secret)) for text in VALUES[key])
    needed = {
        KEYS[other].environment_name: text
        for other, text in {**BASICS, **NEEDS.get(key, {})}.items()
        if other not in (key, key.removesuffix("_file"))
    }
    section, _, name = key.rpartition(".")
    path = write(tmp_path, f"{section}: {{{name}: '{value}'}}" if section else f"{name}: {value}")
    loads = [load_settings(None, {**needed, KEYS[key].environment_name: value}), load_settings(path, needed)]
    if not KEYS[key].is_secret:
        loads.append(load_settings(None, needed, {key: value}))
    assert [format_setting_value(value_of(each.settings, key)) for each in loads] == [shown] * len(loads)


def test_all_errors_are_reported_together_with_key_value_and_allowed_range(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        "listen:\n  grcp_port: 1\n  peer_port: [1]\nlog: loud\nmember: {id: 3, bootstrap: true, cluster_id: a b}\n",
    )
    environment = {"SERVER_PORT": "70000", "SYBLINE_LISTN__HOST": "x", "SYBLINE_RAFT__HEARTBEAT_S": "soon"}
    assert problems(environment, path) == (
        f"listen.grcp_port ({path} line 2): unknown key; did you mean listen.grpc_port?",
        f"listen.peer_port ({path} line 3): one value is expected; allowed: a port from 1 to 65535",
        f"log ({path} line 4): a group of keys is expected",
        "SYBLINE_LISTN__HOST: unknown key; did you mean SYBLINE_LISTEN__HOST?",
        f"member.cluster_id ({path} line 5): 'a b' is not allowed; allowed: 1 to 128 letters, digits, '.', '_' and '-'",
        "SERVER_PORT: '70000' is not allowed; allowed: a port from 1 to 65535",
        "SYBLINE_RAFT__HEARTBEAT_S: 'soon' is not allowed; "
        "allowed: seconds from 0.01, at most 1/3 of raft.election_timeout_s",
        "admin.password (SYBLINE_ADMIN_PASSWORD): missing; the first administrator needs a password: "
        "set it, or admin.password_file (SYBLINE_ADMIN_PASSWORD_FILE), or admin.generate_password",
    )


def test_invalid_setting_causes_no_follow_up_errors_in_dependent_settings() -> None:
    said = problems({**ENOUGH, "ELECTION_TIMEOUT": "-1", "HEARTBEAT_TIMEOUT": "30"})
    assert [line.split(":")[0] for line in said] == ["ELECTION_TIMEOUT"]


def test_bootstrap_member_needs_an_id_and_a_joining_member_does_not() -> None:
    environment = {"SYBLINE_ADMIN_PASSWORD": "x", "CLUSTER_SECRET": "s"}
    settings = load(environment).settings
    assert (settings.member.bootstrap, settings.member.id) == (False, None)
    said = problems({**environment, "SYBLINE_MEMBER__BOOTSTRAP": "true"})
    expected = "member.id (RAFT_NODE_ID): missing; with member.bootstrap each initial member needs"
    assert said[0].startswith(expected)


def test_a_member_that_joins_needs_the_shared_secret_or_tls() -> None:
    (said,) = problems({"SYBLINE_ADMIN_PASSWORD": "x"})
    assert said.startswith("peer.secret (CLUSTER_SECRET): missing; a shared secret or TLS")
    assert load({"SYBLINE_ADMIN_PASSWORD": "x", "TLS_ENABLED": "true"})


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"SYBLINE_RAFT__HEARTBEAT_S": "0.4"}, "SYBLINE_RAFT__HEARTBEAT_S: 0.4 is not allowed; allowed: at most 1/3"),
        ({"PROM_PORT": "2221"}, "listen.grpc_port, PROM_PORT: both are 2221"),
        ({"RAFT_PORT": "7878"}, "listen.http_port, RAFT_PORT: both are 7878"),
        ({"SYBLINE_OIDC__ISSUER": "https://a.test"}, "oidc.audience (SYBLINE_OIDC__AUDIENCE): missing"),
        ({"SYBLINE_OIDC__ROLES": "a=ROOT"}, "oidc.issuer (SYBLINE_OIDC__ISSUER): missing"),
        ({"SYBLINE_OIDC__ISSUER": "https://[x", "SYBLINE_OIDC__AUDIENCE": "a"}, "allowed: an https URL"),
        ({"SYBLINE_OIDC__ISSUER": "https://a:99999", "SYBLINE_OIDC__AUDIENCE": "a"}, "allowed: an https URL"),
        ({"SYBLINE_OIDC__ISSUER": "http://a.test", "SYBLINE_OIDC__AUDIENCE": "a"}, "SYBLINE_OIDC__ISSUER: "),
        ({**AMQP, "SERVER_PORT": "5672"}, "SERVER_PORT, listen.amqp_port: both are 5672"),
        ({AMQP_PORT: "6672"}, f"{AMQP_PORT}: has no effect without amqp.enabled"),
        ({"SYBLINE_LISTEN__MANAGEMENT_PORT": "16672"}, "has no effect without management.enabled"),
        ({"SYBLINE_MANAGEMENT__ENABLED": "true", "SERVER_PORT": "15672"}, "listen.management_port: both are 15672"),
        ({**AMQP, AMQP_PORT: "0"}, f"{AMQP_PORT}: '0' is not allowed; allowed: a port from 1 to 65535"),
        ({"SYBLINE_AMQP__VIRTUAL_HOST": "a b"}, "VIRTUAL_HOST: 'a b' is not allowed; allowed: 1 to 255 printable"),
        ({"SYBLINE_AMQP__MAX_CONNECTIONS": "50001"}, "'50001' is not allowed; allowed: a whole number from 1 to 50000"),
        ({"RAFT_NODE_ID": "2"}, "NODES, ADDRESSES: 2 is not allowed; allowed: ids of the other"),
        ({"ADDRESSES": "one:2221,two"}, "2221 is the client port (SERVER_PORT)"),
        ({"ADDRESSES": "one,one"}, "'one' is not allowed for members 1 and 2"),
        ({"ADDRESSES": "one:1111,one"}, "'one' is not allowed for members 1 and 2"),
        ({"ADDRESSES": "one"}, "2 ids and 1 addresses are not allowed"),
        ({"ADDRESSES": ""}, "2 ids and 0 addresses are not allowed"),
        ({"ADDRESSES": "one:x,two"}, "'one:x' is not allowed"),
        ({"ADDRESSES": "[::1:1111,two"}, "'[::1:1111' is not allowed"),
        ({"ADDRESSES": "one two,three"}, "'one two' is not allowed"),
        ({"ADDRESSES": ",two"}, "'' is not allowed"),
        ({"NODES": "1,x"}, "'x' is not allowed"),
        ({"NODES": "1,1"}, "allowed: each id once"),
        ({"CLUSTER_SECRET": ""}, "peer.secret (CLUSTER_SECRET): missing"),
        ({"SYBLINE_ADMIN_PASSWORD": ""}, "SYBLINE_ADMIN_PASSWORD"),
        ({"SYBLINE_ADMIN_USER": "a b"}, "SYBLINE_ADMIN_USER: 'a b' is not allowed"),
        ({"SYBLINE_ADMIN_USER": "a:b"}, "SYBLINE_ADMIN_USER: 'a:b' is not allowed"),
        ({"RAFT_NODE_ID": "0"}, "RAFT_NODE_ID: '0' is not allowed"),
        ({"RAFT_NODE_ID": "zero"}, "RAFT_NODE_ID: 'zero' is not allowed"),
        ({"ELECTION_TIMEOUT": "nan"}, "ELECTION_TIMEOUT: 'nan' is not allowed"),
        ({"ELECTION_TIMEOUT": "inf"}, "ELECTION_TIMEOUT: 'inf' is not allowed"),
        ({"NODE_TTL": "3601"}, "NODE_TTL: '3601' is not allowed"),
        ({BODY: "1"}, f"{BODY}: '1' is not allowed; allowed: bytes from 1024 to 33554432"),
        ({BODY: "33MiB"}, f"{BODY}: '33MiB' is not allowed"),
        ({BODY: "1 MB"}, f"{BODY}: '1 MB' is not allowed"),
        ({BODY: "32MiB"}, f"{BODY}: 33554432 is not allowed; allowed: a size that can be sent to 2 members within"),
        (
            {BODY: "16MiB", MEMORY: "192MiB"},
            f"{BODY}: 16777216 is not allowed; allowed: at most 1/16 of {MEMORY}, 201326592",
        ),
        ({MEMORY: "1MiB"}, f"{MEMORY}: '1MiB' is not allowed"),
        ({"SYBLINE_LIMITS__DISK_LOW_MARK_BYTES": "127MiB"}, "'127MiB' is not allowed"),
        ({"SYBLINE_LIMITS__DISK_LOW_MARK_RATIO": "0.6"}, "'0.6' is not allowed"),
        ({"TOKEN_DURATION": "0"}, "TOKEN_DURATION: '0' is not allowed"),
        ({"SNAPSHOT_THRESHOLD": "1.5"}, "SNAPSHOT_THRESHOLD: '1.5' is not allowed"),
        ({"LISTEN_HOST": "::zz"}, "LISTEN_HOST: '::zz' is not allowed"),
        ({"SYBLINE_LOG__LEVEL": "loud"}, "SYBLINE_LOG__LEVEL: 'loud' is not allowed"),
        ({"SYBLINE_SESSIONS__STORE": "redis"}, "sessions.realm (REDIS_PREFIX): missing"),
        ({"SYBLINE_SESSIONS__STORE": "redis"}, "redis.addresses (REDIS_IP): missing"),
        ({**REDIS, "REDIS_IP": "a,b"}, "REDIS_IP: 2 addresses are not allowed; allowed: one, or redis.mode"),
        ({**REDIS, "REDIS_IP": "redis://ann:hunter2@a"}, "REDIS_IP: (not shown) is not allowed; allowed: host[:port]"),
        ({**REDIS, "REDIS_MODE": "sentinel"}, "redis.master_name (SYBLINE_REDIS__MASTER_NAME): missing"),
        ({**REDIS, "REDIS_MODE": "cluster", "REDIS_DATABASE": "1"}, "REDIS_DATABASE: 1 is not allowed"),
        ({**REDIS, "REDIS_MODE": "cluster", "REDIS_IP": "rediss://a,redis://b"}, "REDIS_IP: some use TLS"),
        ({**REDIS, "SYBLINE_REDIS__CERT_FILE": "a"}, "redis.key_file (SYBLINE_REDIS__KEY_FILE): missing"),
        ({**REDIS, "SYBLINE_REDIS__CA_FILE": "a"}, "SYBLINE_REDIS__CA_FILE: has no effect without TLS"),
    ],
)
def test_each_invalid_value_or_combination_is_rejected_with_its_own_error(changed: dict[str, str], said: str) -> None:
    assert any(said in line for line in problems({**WITH_PEERS, **changed}))


def test_error_for_a_peer_without_an_address_quotes_the_original_value() -> None:
    [line] = problems({**ENOUGH, "SYBLINE_MEMBER__PEERS": "12", "CLUSTER_SECRET": "s"})
    assert line.startswith("SYBLINE_MEMBER__PEERS: '12' is not allowed")


@pytest.mark.parametrize(
    "peers",
    [
        {"SYBLINE_MEMBER__PEERS": "12"},
        {"NODES": "node2,node3", "ADDRESSES": "b,c"},
        {"NODES": "2,3", "ADDRESSES": "b"},
        {"NODES": "2,2", "ADDRESSES": "b,c"},
        {"K8S_AUTO": "true", "HOSTNAME": "laptop"},
        {"SYBLINE_CONFIG": "PEERS.yaml"},
    ],
)
def test_malformed_peer_list_hides_no_other_error(peers: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "PEERS.yaml").write_text("member: {peers: [b, c]}")
    given = {name: value.replace("PEERS", str(tmp_path / "PEERS")) for name, value in peers.items()}
    said = problems({"RAFT_NODE_ID": "node1", **given})
    for expected in ("RAFT_NODE_ID: 'node1'", "peer.secret (CLUSTER_SECRET): missing", "admin.password (SYBLINE_ADMIN"):
        assert len([line for line in said if line.startswith(expected)]) == 1
    assert "stand.in" not in "".join(said)


def test_unreadable_file_and_invalid_variable_are_both_reported(tmp_path: Path) -> None:
    for path in (tmp_path / "none.yaml", write(tmp_path, "listen: {")):
        said = problems({"SERVER_PORT": "0", "SYBLINE_X__Y": "1"}, path)
        assert [line.partition(":")[0].split(" ")[0] for line in said] == [str(path), "SYBLINE_X__Y", "SERVER_PORT"]


def test_warnings_are_reported_together_with_errors() -> None:
    with pytest.raises(ConfigError) as error:
        load({**ENOUGH, "SERVER_PORT": "0", "HOST_IP": "10.0.0.1"})
    assert [line.split(":")[0] for line in error.value.warnings] == ["HOST_IP", "TLS is off"]


def test_large_body_limit_needs_a_long_election_timeout_or_a_single_member() -> None:
    patient = {**WITH_PEERS, BODY: "32MiB", "ELECTION_TIMEOUT": "1.1"}
    assert load(patient).settings.limits.body_bytes_max == 32 << 20
    assert load({**ENOUGH, BODY: "32MiB"}).settings.limits.body_bytes_max == 32 << 20
    hasty = {**WITH_PEERS, "ELECTION_TIMEOUT": "0.1", "HEARTBEAT_TIMEOUT": "0.02"}
    assert load(hasty).settings.limits.body_bytes_max == 4_193_280


def test_peer_address_without_a_port_defaults_to_the_local_raft_port() -> None:
    settings = load({**WITH_PEERS, "RAFT_PORT": "1500", "ADDRESSES": "[::1],two:7"}).settings
    assert settings.member.peers == {1: "[::1]:1500", 2: "two:7"}


def test_peers_read_the_same_from_file_and_environment(tmp_path: Path) -> None:
    path = write(tmp_path, "member:\n  peers:\n    1: one\n    2: two:7\n")
    from_file = load_settings(path, {**ENOUGH, "CLUSTER_SECRET": "s"})
    from_text = load({**ENOUGH, "CLUSTER_SECRET": "s", "SYBLINE_MEMBER__PEERS": "1=one, 2=two:7"})
    assert from_file.settings.member.peers == from_text.settings.member.peers
    assert from_file.settings.member.peers == {1: "one:1111", 2: "two:7"}


def test_file_values_are_strings_and_empty_ones_are_unset(tmp_path: Path) -> None:
    path = write(tmp_path, "admin: {password: 0123}\npasswords: {pepper: null}\nlog: {level: }\n")
    settings = load_settings(path, {"RAFT_NODE_ID": "1", "CLUSTER_SECRET": "s"}).settings
    assert settings.admin.password.get_secret_value() == "0123"
    assert settings.passwords.pepper.get_secret_value() == ""
    assert settings.log.level == "info"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("listen: {grpc_port: 1", "line 2, column 1: not valid YAML"),
        ("a: b: hunter2", "not valid YAML"),
        ("password: *hunter2", "not valid YAML"),
        ("- a", "a group of sections is expected"),
        ("listen:\n  host: a\n  host: b", "'host' is given twice, again in line 3"),
        ("listen.host: a\nlisten: {host: b}", "listen.host ({path} line 2): given twice"),
        ("? [a]\n: b", "must be a string"),
        ("member: {peers: {2: [hunter2]}}", "member '2' needs one address"),
        ("member: {peers: [a]}", "a group of members is expected"),
        ("limits: {max: 1}", "unknown key; did you mean limits.body_bytes_max?"),  # not the section
        ("hunter2: hunter2\nadmn: {password: x}", "admn ({path} line 2): unknown key; did you mean admin?"),
        ("[" * 10_000, "nested too deeply"),
        ("#" * 1_100_000, "larger than 1048576 bytes"),
        ("a: \x00", "not valid YAML"),
        ('a: "\\UFFFFFFFF"', "not valid YAML"),
    ],
)
def test_a_malformed_file_is_reported_with_its_location(tmp_path: Path, text: str, said: str) -> None:
    path = write(tmp_path, text)
    lines = [line for line in problems(ENOUGH, path) if said.format(path=path) in line]
    assert len(lines) == 1
    assert "hunter2" not in lines[0]


def test_missing_or_binary_file_is_reported(tmp_path: Path) -> None:
    missing = tmp_path / "none.yaml"
    assert problems(ENOUGH, missing) == (f"{missing}: cannot be read: No such file or directory",)
    binary = tmp_path / "binary.yaml"
    binary.write_text("log: {level: debug}", encoding="utf-16")
    assert problems(ENOUGH, binary) == (f"{binary} line 1: not UTF-8; save it as UTF-8, not as UTF-16 or Latin-1",)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("listen:\n\thost: a", "line 2, column 1: not valid YAML"),
        ("\ufefflisten:\n\thost: a", "indent with spaces, not tabs"),
        ("listen:\u00a0\n  host: a", "line 1, column 1: not valid YAML: there is a no-break space"),
        ("listen:\n  host:\u00a0a", "line 2, column 3: not valid YAML: there is a no-break space"),
        ("listen:\n\u00a0\u00a0host: a", "line 2, column 1: not valid YAML: there is a no-break space"),
        ("log: {level: info}\n\ufefflisten: {host: a}", "line 2: there is a byte order mark"),
    ],
)
def test_whitespace_lookalike_characters_are_reported(tmp_path: Path, text: str, said: str) -> None:
    (line,) = problems(ENOUGH, write(tmp_path, text))
    assert said in line


def test_byte_order_mark_is_ignored(tmp_path: Path) -> None:
    assert load_settings(write(tmp_path, "\ufefflog: {level: debug}"), ENOUGH).settings.log.level == "debug"


# --- never a traceback ---
TEXTS = st.one_of(
    st.text(max_size=80),
    st.sampled_from(["1", "-1", "9" * 5000, "1e400", "nan", "true", "a:b", ",", "=", "1=a,2=b"]),
    st.sampled_from(["\ud800", "x" * 5000, "\0", "[::1]:9", "1.0", " 7 "]),
)
VARIABLES = sorted({*NAMES, *(key.environment_name for key in KEYS.values()), "SYBLINE_X__Y"})


def told(path: Path | None, environment: Mapping[str, str]) -> tuple[str, ...]:
    """Return the configuration errors, if any. Other exceptions fail the test."""
    try:
        load_settings(path, environment)
    except ConfigError as error:
        return error.problems
    return ()


@pytest.mark.slow
@given(environment=st.dictionaries(st.sampled_from(VARIABLES), TEXTS, max_size=12))
def test_fuzzed_environment_variables_either_load_or_produce_printable_errors(environment: dict[str, str]) -> None:
    assert all(line.isprintable() for line in told(None, environment))


@pytest.mark.slow
@given(
    document=st.one_of(
        st.text(max_size=200).map(lambda text: text.encode(errors="surrogatepass")),
        st.text(alphabet="abc:{}[]&*!|>'\"-?%@`,# \n\t~0", max_size=60).map(str.encode),
        st.binary(max_size=60),
    )
)
def test_fuzzed_settings_files_either_load_or_produce_printable_errors(
    tmp_path_factory: pytest.TempPathFactory, document: bytes
) -> None:
    path = tmp_path_factory.getbasetemp() / "any.yaml"
    path.write_bytes(document)
    assert all(line.isprintable() for line in told(path, ENOUGH))


def test_client_url_environment_variable_changes_no_server_setting_and_adds_no_warning() -> None:
    loaded = load({**ENOUGH, URL_VARIABLE: "sybline://shop:password@a:2221,b:2221"})
    assert (loaded.settings, loaded.warnings) == (load(ENOUGH).settings, load(ENOUGH).warnings)


def test_grpc_shared_address_defaults_to_true_in_kubernetes() -> None:
    pod = {**ENOUGH, "KUBERNETES_SERVICE_HOST": "10.96.0.1"}
    assert not load(ENOUGH).settings.grpc.shared_address
    assert load(pod).settings.grpc.shared_address
    assert not load({**pod, "SYBLINE_GRPC__SHARED_ADDRESS": "false"}).settings.grpc.shared_address


# --- documentation ---


def test_every_variable_of_earlier_versions_is_documented() -> None:
    document = (ROOT / "docs/clients/migration.md").read_text(encoding="utf-8")
    table = document[document.index("## Variables of the original Sybline") :]
    assert [name for name in sorted(NAMES) if f"`{name}`" not in table] == []


def test_the_example_file_is_valid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("cluster-secret", "admin-password"):
        (tmp_path / name).write_text("x")
    monkeypatch.chdir(tmp_path)
    settings = load_settings(ROOT / "docs/examples/member-1.yaml", {}).settings
    assert sorted(settings.member.peers) == [2, 3]
