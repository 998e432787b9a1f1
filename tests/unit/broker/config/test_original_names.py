"""Each legacy variable is supported, translated, ignored with a warning, or rejected (wire contract §12)."""

import re
from pathlib import Path

import pytest

from sybline.auth.session_store import StoreOptions
from sybline.config import ConfigError, LoadedSettings, load_settings
from sybline.config.compat.original_names import ALIASES, NAMES, NEVER_READ, REDIS_ALIASES, WITHOUT_EFFECT
from sybline.config.keys import format_setting_value, value_of
from sybline.config.loader import PLAIN_TEXT_WARNING
from sybline.config.redis_options import store_options

ENOUGH = {"RAFT_NODE_ID": "1", "SYBLINE_ADMIN_PASSWORD": "password"}
POD = {
    "K8S_AUTO": "true",
    "HOSTNAME": "broker-a-10",
    "REPLICA_COUNT": "11",
    "HEADLESS_SERVICE": "broker-a-members",
    "SYBLINE_ADMIN_PASSWORD": "password",
    "CLUSTER_SECRET": "secret",
}
KEPT = {
    "SERVER_PORT": ("3001", "3001"),
    "PROM_PORT": ("3002", "3002"),
    "RAFT_PORT": ("3003", "3003"),
    "LISTEN_HOST": ("127.0.0.1", "127.0.0.1"),
    "RAFT_NODE_ID": ("7", "7"),
    "DATA_DIR": ("/data", "/data"),
    "RAFT_VOL_DIR": ("/data", "/data"),
    "CLUSTER_SECRET": ("x", "(set)"),
    "CLUSTER_SECRET_FILE": ("FILE", "FILE"),
    "ELECTION_TIMEOUT": ("2", "2"),
    "HEARTBEAT_TIMEOUT": ("0.2", "0.2"),
    "SNAPSHOT_THRESHOLD": ("5000", "5000"),
    "SYBLINE_ADMIN_USER": ("root", "root"),
    "SYBLINE_ADMIN_PASSWORD": ("x", "(set)"),
    "SYBLINE_ADMIN_PASSWORD_FILE": ("FILE", "FILE"),
    "TOKEN_DURATION": ("3600", "3600"),
    "NODE_TTL": ("60", "60"),
    "TLS_ENABLED": ("true", "true"),
    "TLS_CERT_DIR": ("/certificates", "/certificates"),
    "TLS_CLIENT_AUTH": ("none", "none"),
    "SALT": ("x", "(set)"),
    "SALT_FILE": ("FILE", "FILE"),
}


def load(environment: dict[str, str]) -> LoadedSettings:
    return load_settings(None, environment)


def problems(environment: dict[str, str]) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as error:
        load(environment)
    return error.value.problems


def warnings(environment: dict[str, str]) -> list[str]:
    return [line for line in load(environment).warnings if line != PLAIN_TEXT_WARNING]


def test_cases_in_this_file_cover_every_legacy_variable() -> None:
    peers = {"NODES", "ADDRESSES"}
    pods = {"K8S_AUTO", "HOSTNAME", "STATEFULSET_NAME", "REPLICA_COUNT", "HEADLESS_SERVICE"}
    refused = {"TLS_VERIFY_SKIP"}
    assert {*KEPT, *dict(REDIS_ALIASES), *WITHOUT_EFFECT, *peers, *pods, *refused} == NAMES


@pytest.mark.parametrize(("name", "key"), ALIASES)
def test_supported_legacy_environment_variable_sets_the_corresponding_setting(
    name: str, key: str, tmp_path: Path
) -> None:
    value, shown = (text.replace("FILE", str(tmp_path / "file")) for text in KEPT[name])
    (tmp_path / "file").write_text("content")
    environment = {**ENOUGH, name: value}
    if name == "SYBLINE_ADMIN_PASSWORD_FILE":
        del environment["SYBLINE_ADMIN_PASSWORD"]
    loaded = load(environment)
    assert format_setting_value(value_of(loaded.settings, key)) == shown
    assert loaded.names[key] == name
    assert loaded.warnings == (() if name == "TLS_ENABLED" else (PLAIN_TEXT_WARNING,))


@pytest.mark.parametrize("name", WITHOUT_EFFECT)
def test_ignored_legacy_variable_logs_one_warning(name: str) -> None:
    (line,) = warnings({**ENOUGH, name: "7"})
    assert line.startswith(f"{name}: has no effect: ")
    assert load({**ENOUGH, name: "7"}).settings == load(ENOUGH).settings


@pytest.mark.parametrize("name", NEVER_READ)
def test_variable_from_old_documentation_warns_that_it_is_ignored(name: str) -> None:
    (line,) = warnings({**ENOUGH, name: "true"})
    assert line.startswith(f"{name}: has no effect: ")
    assert name not in NAMES, "the operator would refuse it in pods that run with it"


def test_documented_legacy_raft_values_are_clamped_with_warnings() -> None:
    documented = {"ELECTION_TIMEOUT": "2", "HEARTBEAT_TIMEOUT": "2", "SNAPSHOT_THRESHOLD": "10"}
    raft = load({**ENOUGH, **documented}).settings.raft
    assert (raft.election_timeout_s, raft.heartbeat_s, raft.checkpoint_entries) == (2, 0.666, 100)
    assert warnings({**ENOUGH, **documented}) == [
        "SNAPSHOT_THRESHOLD: 10 is below the minimum; 100 is used",
        "HEARTBEAT_TIMEOUT: 2 is more than 1/3 of ELECTION_TIMEOUT, 2; 0.666 is used",
    ]
    assert load({**ENOUGH, "HEARTBEAT_TIMEOUT": "2"}).settings.raft.heartbeat_s == 0.333


def test_default_heartbeat_adapts_to_the_election_timeout() -> None:
    assert load({**ENOUGH, "ELECTION_TIMEOUT": "0.3"}).settings.raft.heartbeat_s == pytest.approx(0.099)
    assert warnings({**ENOUGH, "ELECTION_TIMEOUT": "0.3"}) == []


def test_redis_variables_are_ignored_unless_redis_is_selected() -> None:
    """A legacy deployment may still set them although its Redis is gone."""
    given = {
        "REDIS_IP": "redis:6380",
        "REDIS_DATABASE": "2",
        "REDIS_PASSWORD": "secret",
        "REDIS_USERNAME": "ann",
        "REDIS_TLS": "true",
        "REDIS_PREFIX": "shop",
    }
    assert load({**ENOUGH, **given}).settings == load(ENOUGH).settings
    assert [line.partition(": has no effect: ")[0] for line in warnings({**ENOUGH, **given})] == list(given)
    assert warnings({**ENOUGH, "REDIS_DATABASE": "none"}), "it does not prevent the start either"
    chosen = {**ENOUGH, **given, "SYBLINE_SESSIONS__STORE": "redis"}
    assert warnings(chosen) == []
    options = store_options(load(chosen).settings)
    assert options == StoreOptions(
        "single", (("redis", 6380),), "shop", database=2, username="ann", password="secret", has_tls=True
    )


def test_empty_variables_count_as_unset() -> None:
    loaded = load({**dict.fromkeys(NAMES, ""), **ENOUGH})
    assert loaded.settings == load(ENOUGH).settings
    assert loaded.warnings == (PLAIN_TEXT_WARNING,)


def test_empty_salt_sets_no_pepper() -> None:
    assert load({**ENOUGH, "SALT": ""}).settings.passwords.pepper.get_secret_value() == ""


def test_nodes_and_addresses_variables_define_the_peers() -> None:
    environment = {**ENOUGH, "CLUSTER_SECRET": "s", "NODES": "2, 3", "ADDRESSES": "b, c:4"}
    assert load(environment).settings.member.peers == {2: "b:1111", 3: "c:4"}


def test_member_with_peers_needs_an_id() -> None:
    """Otherwise it would start and wait forever to be added to a cluster."""
    unnumbered = {"SYBLINE_ADMIN_PASSWORD": "s", "CLUSTER_SECRET": "s", "NODES": "2,3", "ADDRESSES": "b,c"}
    (line,) = problems(unnumbered)
    assert line.startswith("RAFT_NODE_ID: missing; ")
    (line,) = problems({**unnumbered, "SYBLINE_MEMBER__ID": "1"})
    assert line.startswith("RAFT_NODE_ID: missing; ")
    assert load({**unnumbered, "RAFT_NODE_ID": "1"}).settings.member.bootstrap
    joins = {**unnumbered, "SYBLINE_MEMBER__BOOTSTRAP": "false"}
    assert set(load(joins).settings.member.peers) == {2, 3}
    assert load({**unnumbered, "SYBLINE_MEMBER__PEERS": "2=b"}).settings.member.id is None


def test_empty_nodes_variable_gives_a_single_member_cluster() -> None:
    assert load({**ENOUGH, "NODES": "", "ADDRESSES": ""}).settings.member.peers == {}


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        ("TLS_ENABLED", "maybe", "TLS_ENABLED: 'maybe' is not allowed; allowed: true or false"),
        ("TLS_CLIENT_AUTH", "maybe", "TLS_CLIENT_AUTH: 'maybe' is not allowed; allowed: required,"),
        ("TLS_VERIFY_SKIP", "1", "TLS_VERIFY_SKIP: true is not allowed: certificates are always"),
        ("K8S_AUTO", "si", "K8S_AUTO: 'si' is not allowed; allowed: true or false"),
    ],
)
def test_invalid_or_unsafe_legacy_values_fail_startup(name: str, value: str, said: str) -> None:
    (line,) = problems({**ENOUGH, name: value})
    assert line.startswith(said)


@pytest.mark.parametrize("name", ["TLS_ENABLED", "TLS_VERIFY_SKIP", "K8S_AUTO"])
def test_legacy_boolean_variable_set_to_false_changes_no_setting(name: str) -> None:
    assert load({**ENOUGH, name: "false"}).settings == load(ENOUGH).settings


def test_setting_two_variables_for_one_key_uses_the_higher_precedence_one_and_warns() -> None:
    environment = {**ENOUGH, "DATA_DIR": "/a", "RAFT_VOL_DIR": "/b"}
    assert load(environment).settings.member.data_dir == Path("/a")
    assert warnings(environment) == ["RAFT_VOL_DIR: has no effect: DATA_DIR is set, too"]
    newer = {**ENOUGH, "DATA_DIR": "/a", "SYBLINE_MEMBER__DATA_DIR": "/c"}
    assert load(newer).settings.member.data_dir == Path("/c")
    assert warnings(newer) == ["DATA_DIR: has no effect: SYBLINE_MEMBER__DATA_DIR is set, too"]


def test_raft_node_id_variable_enables_bootstrap_by_default(tmp_path: Path) -> None:
    assert load(ENOUGH).settings.member.bootstrap
    assert load(POD).settings.member.bootstrap
    joins = {"CLUSTER_SECRET": "s", **ENOUGH}
    assert not load({**joins, "SYBLINE_MEMBER__BOOTSTRAP": "false"}).settings.member.bootstrap
    file = tmp_path / "member.yaml"
    file.write_text("member: {bootstrap: false}")
    assert not load_settings(file, joins).settings.member.bootstrap


# --- Kubernetes ---
def test_peers_of_eleven_replicas_are_derived_from_pod_ordinals() -> None:
    for ordinal in range(11):
        member = load({**POD, "HOSTNAME": f"broker-a-{ordinal}"}).settings.member
        assert member.id == ordinal + 1
        assert member.peers == {
            other + 1: f"broker-a-{other}.broker-a-members:1111" for other in range(11) if other != ordinal
        }


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"HOSTNAME": "laptop"}, "HOSTNAME: 'laptop' is not allowed; allowed: with K8S_AUTO, <STATE"),
        ({"HOSTNAME": ""}, "HOSTNAME: '' is not allowed"),
        ({"STATEFULSET_NAME": "other"}, "HOSTNAME: 'broker-a-10' is not allowed; allowed: with K8S_"),
        ({"REPLICA_COUNT": "10"}, "HOSTNAME: 'broker-a-10' is not allowed; allowed: an ordinal below"),
        ({"REPLICA_COUNT": "many"}, "REPLICA_COUNT: 'many' is not allowed"),
        ({"REPLICA_COUNT": "0"}, "REPLICA_COUNT: '0' is not allowed"),
        ({"REPLICA_COUNT": "9" * 5000}, "REPLICA_COUNT: '999"),
        ({"HEADLESS_SERVICE": ""}, "HEADLESS_SERVICE: missing"),
        ({"HEADLESS_SERVICE": "a b"}, "K8S_AUTO: 'broker-a-0.a b' is not allowed"),
    ],
)
def test_pod_that_cannot_derive_its_peers_does_not_start(changed: dict[str, str], said: str) -> None:
    assert any(line.startswith(said) for line in problems({**POD, **changed}))


def test_k8s_auto_overrides_id_and_peer_variables() -> None:
    environment = {**POD, "RAFT_NODE_ID": "4", "NODES": "1", "ADDRESSES": "x"}
    assert load(environment).settings.member.id == 11
    assert warnings(environment) == [
        "NODES: has no effect: K8S_AUTO computes the peers",
        "ADDRESSES: has no effect: K8S_AUTO computes the peers",
        "RAFT_NODE_ID: has no effect: K8S_AUTO makes this member 11",
    ]


def test_statefulset_variables_log_a_warning_unless_k8s_auto_is_set() -> None:
    environment = {**ENOUGH, "HOSTNAME": "laptop", "REPLICA_COUNT": "3", "STATEFULSET_NAME": "a"}
    assert [re.split(":", line)[0] for line in warnings(environment)] == ["STATEFULSET_NAME", "REPLICA_COUNT"]


def test_kubernetes_service_link_variables_are_ignored() -> None:
    links = {
        "SYBLINE_SERVICE_HOST": "10.0.0.1",
        "SYBLINE_SERVICE_PORT": "2221",
        "SYBLINE_SERVICE_PORT_GRPC": "2221",
        "SYBLINE_SERVICE_PORT_AMQP": "5672",
        "SYBLINE_PORT_5672_TCP_PORT": "5672",
        "SYBLINE_AMQP_PORT": "tcp://10.0.0.3:5672",  # of a Service named sybline-amqp
        "SYBLINE_AMQP_SERVICE_PORT": "5672",
        "SYBLINE_PORT": "tcp://10.0.0.1:2221",
        "SYBLINE_PORT_2221_TCP": "tcp://10.0.0.1:2221",
        "SYBLINE_PORT_2221_TCP_ADDR": "10.0.0.1",
        "SYBLINE_MEMBERS_SERVICE_HOST": "10.0.0.2",
    }
    assert load({**ENOUGH, **links}).settings == load(ENOUGH).settings


def test_kubernetes_service_link_urls_in_port_variables_are_ignored() -> None:
    links = dict.fromkeys(("SERVER_PORT", "PROM_PORT", "RAFT_PORT"), "tcp://10.96.14.3:80")
    loaded = load({**ENOUGH, **links, "SYBLINE_LISTEN__GRPC_PORT": "udp://10.96.14.3:80"})
    assert loaded.settings == load(ENOUGH).settings
    assert loaded.warnings == load(ENOUGH).warnings
    assert "SERVER_PORT: 'http://x:1' is not allowed" in problems({**ENOUGH, "SERVER_PORT": "http://x:1"})[0]
