"""`spec.config`: the broker's own rules check it, and no member starts with settings that were not checked."""

from typing import Any

import pytest
import yaml

from sybline.config import validate_settings_tree
from sybline_operator.manifests import workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.configuration import CONFIG_KEY, config_map, settings_file, settings_requiring_restart
from sybline_operator.resource.parsing import SpecError, parse_spec
from tests.unit.operator import desired


def wanted(**config: Any) -> Wanted:
    return desired.wanted(config=config)


def written(wanted: Wanted, before: Wanted | None = None, present: str = "") -> dict[str, Any]:
    """Return the configuration for members whose pods still have the spec `before`."""
    starting_with = None if before is None else settings_requiring_restart(before)
    tree: dict[str, Any] = yaml.safe_load(settings_file(wanted, starting_with=starting_with, present=present))
    validate_settings_tree(tree, under="file")
    return tree


def test_all_invalid_settings_are_reported_together_by_key() -> None:
    with pytest.raises(SpecError) as refused:
        parse_spec(
            {
                "replicas": 2,
                "config": {
                    "queues": {"lease_s": 9_999},
                    "raft": {"heartbeat_s": 0.5},
                    "quues": {"lease_s": 5},
                    "listen": {"grpc_port": 1},
                },
            }
        )
    named = [problem.split(" ")[0].rstrip(":") for problem in refused.value.problems]
    assert sorted(named) == [
        "spec.config.listen",
        "spec.config.queues.lease_s",
        "spec.config.quues",
        "spec.config.raft.heartbeat_s",
        "spec.replicas",
    ]


@pytest.mark.parametrize(("key", "value"), [("member.bootstrap", True), ("tls.enabled", False)])
def test_dotted_keys_do_not_bypass_validation(key: str, value: Any) -> None:
    with pytest.raises(SpecError, match="is set by the operator"):
        parse_spec({"config": {key: value}})


def test_dotted_config_keys_are_equivalent_to_nested_keys_and_duplicates_are_rejected() -> None:
    config = {"log.level": "debug", "raft": {"heartbeat_s": 0.2}, "raft.election_timeout_s": 2}
    spelled = {"log": {"level": "debug"}, "raft": {"heartbeat_s": 0.2, "election_timeout_s": 2}}
    assert wanted(**config) == wanted(**spelled)
    with pytest.raises(SpecError, match=r"queues\.lease_s is given twice"):
        parse_spec({"config": {"queues": {"lease_s": 5}, "queues.lease_s": 6}})
    with pytest.raises(SpecError, match="log is given twice"):
        parse_spec({"config": {"log": "loud", "log.level": "debug"}})


def test_empty_section_is_ignored() -> None:
    assert wanted(log=None) == wanted()
    written_once = {**settings_requiring_restart(wanted()), "log": None}
    file = settings_file(wanted(log={"level": "debug"}), starting_with=written_once, present="")
    assert yaml.safe_load(file)["log"] == {"level": "debug"}


@pytest.mark.parametrize("name", ["mq.test:2221", "10.0.0.7:2221", "a..b", "-a", "fe80:::1"])
def test_invalid_tls_extra_name_is_rejected(name: str) -> None:
    with pytest.raises(SpecError, match="neither a host name in ASCII nor an address"):
        parse_spec({"tls": {"extraNames": [name]}})


def test_tls_extra_names_accept_dns_names_and_ip_addresses() -> None:
    names = ["mq", "*.shop.test", "10.0.0.7", "fd00::7", "a_b.test"]
    assert parse_spec({"tls": {"extraNames": names}}).tls.extra_names == names


def test_resource_request_above_its_limit_is_rejected_before_any_restart() -> None:
    resources = {"requests": {"cpu": 2, "memory": "1Gi"}, "limits": {"cpu": "1500m", "memory": "1G"}}
    audit = {"name": "audit", "image": "a", "resources": resources}
    with pytest.raises(SpecError) as refused:
        parse_spec({"resources": resources, "podTemplate": {"containers": [audit]}})
    assert [problem.split(":")[0] for problem in refused.value.problems] == [
        f"{where}.requests.{name}"
        for where in ("spec.resources", "spec.podTemplate.containers.audit.resources")
        for name in ("cpu", "memory")
    ]
    assert parse_spec({"resources": {"requests": {"cpu": "500m"}, "limits": {"cpu": 1}}})


@pytest.mark.parametrize("zone", ["Europe/Nowhere", "Europe"])
def test_an_unknown_time_zone_is_rejected(zone: str) -> None:
    windows = [{"start": "02:00", "hours": 2, "timeZone": zone}]
    with pytest.raises(SpecError, match=r"windows\.0\.timeZone: .*not an IANA time zone"):
        parse_spec({"restarts": {"windows": windows}})


def test_pepper_comes_from_a_secret_and_is_not_in_the_config_file() -> None:
    with pytest.raises(SpecError, match=r"config\.passwords .* spec\.pepperSecretRef"):
        parse_spec({"config": {"passwords": {"pepper": "of old"}}})
    peppered = desired.wanted(pepperSecretRef={"name": "of-old", "key": "SALT"})
    [broker] = workload.pod_template(peppered)["spec"]["containers"]
    source = {"secretKeyRef": {"name": "of-old", "key": "SALT"}}
    assert {"name": "SYBLINE_PASSWORDS__PEPPER", "valueFrom": source} in broker["env"]


def test_config_file_combines_spec_and_operator_settings() -> None:
    tree = written(wanted(queues={"lease_s": 5}, raft={"heartbeat_s": 0.2}))
    assert (tree["queues"], tree["raft"]) == ({"lease_s": 5}, {"heartbeat_s": 0.2})
    assert tree["member"]["cluster_id"] == "shop.orders"


def test_whitespace_around_spec_config_values_is_stripped() -> None:
    tree = written(wanted(log={"level": "debug\n"}, limits={"body_bytes_max": " 1MiB"}, queues={"lease_s": 5}))
    assert (tree["log"], tree["limits"], tree["queues"]) == (
        {"level": "debug"},
        {"body_bytes_max": "1MiB"},
        {"lease_s": 5},
    )


def test_reloadable_settings_are_written_immediately_and_other_settings_only_on_restart() -> None:
    before = wanted(raft={"heartbeat_s": 0.1}, limits={"disk_low_mark_ratio": 0.1})
    after = wanted(raft={"heartbeat_s": 0.2}, queues={"lease_s": 5}, limits={"body_bytes_max": 5_000})
    tree = written(after, before)
    assert tree["raft"] == {"heartbeat_s": 0.1}
    assert tree["queues"] == {"lease_s": 5}
    assert "limits" not in tree
    assert written(after, after)["limits"] == {"body_bytes_max": 5_000}


def test_reloadable_setting_is_deferred_if_it_depends_on_a_setting_that_needs_a_restart() -> None:
    before = wanted(limits={"body_bytes_max": "32MiB"}, queues={"lease_s": 7})
    after = wanted(limits={"memory_high_mark_bytes": "256MiB"}, queues={"lease_s": 5})
    present = settings_file(before, starting_with=None, present="")
    assert written(after, before, present) == yaml.safe_load(present)
    assert written(after, before, "no: [yaml")["limits"] == {"body_bytes_max": "32MiB"}
    assert written(after, after)["queues"] == {"lease_s": 5}


def test_config_map_contains_the_config_file() -> None:
    assert config_map(wanted(queues={"lease_s": 5}), "text")["data"][CONFIG_KEY] == "text"


def test_setting_max_state_version_changes_neither_the_pod_template_nor_the_main_config_file() -> None:
    held = desired.wanted(maxStateVersion=500)
    assert (workload.pod_template(held), written(held)) == (workload.pod_template(wanted()), written(wanted()))
    assert yaml.safe_load(config_map(held, "")["data"][f"{CONFIG_KEY}.optional"])["member"] == {
        "max_state_version": 500
    }
