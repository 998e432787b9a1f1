"""`spec.sessions`: the rendered settings, validation, and no restart with unusable Secrets."""

import base64
from typing import Any

import pytest
import yaml

from sybline.config import validate_settings_tree
from sybline.config.redis_options import store_options
from sybline_operator.json_object import Json
from sybline_operator.manifests import workload
from sybline_operator.manifests.configuration import settings_file, settings_requiring_restart
from sybline_operator.manifests.template_summary import summarise_template
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.restarts import describe_changes
from sybline_operator.planning.steps import WriteTemplate
from sybline_operator.resource.parsing import SpecError, check_references, parse_spec
from tests.support.certificates import Authority
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.kube import CLUSTER, ROOT, WORKLOAD, Kube, reconcile_once, settle

AUTHORITY = Authority()
PAIR = AUTHORITY.issue()
SECRET = f"{ROOT}/secrets/redis"
VALUES = {"password": b"of redis\n", "ca.crt": AUTHORITY.pem, "tls.crt": PAIR.certificate, "tls.key": PAIR.key}


def sessions(**redis: Any) -> Json:
    """Return a session store with every option set. `redis` overrides fields."""
    return {
        "store": "Redis",
        "realm": "shop",
        "redis": {
            "addresses": ["rediss://redis.shop.svc"],
            "username": "sybline",
            "passwordSecretRef": {"name": "redis"},
            "caSecretRef": {"name": "redis"},
            "certificateSecretName": "redis",
            **redis,
        },
    }


def add_secret(kube: Kube, values: dict[str, bytes]) -> None:
    data = {key: base64.b64encode(value).decode() for key, value in values.items()}
    kube.objects[SECRET] = {"metadata": {"name": "redis", "uid": "s", "resourceVersion": "1"}, "data": data}


def test_every_file_referenced_by_the_redis_settings_is_mounted() -> None:
    desired = wanted(sessions=sessions(), config={"sessions": {"outage_s": 60}})
    tree = yaml.safe_load(settings_file(desired, starting_with=None, present=""))
    assert tree["sessions"] == {"store": "redis", "realm": "shop", "outage_s": 60}
    pod = workload.pod_template(desired)["spec"]
    [volume] = [each for each in pod["volumes"] if each["name"] == "redis"]
    [mount] = [each for each in pod["containers"][0]["volumeMounts"] if each["name"] == "redis"]
    mounted = {
        f"{mount['mountPath']}/{item['path']}": item["key"]
        for source in volume["projected"]["sources"]
        for item in source["secret"]["items"]
    }
    named = {key: mounted[value] for key, value in tree["redis"].items() if key.endswith("_file")}
    assert named == {"password_file": "password", "ca_file": "ca.crt", "cert_file": "tls.crt", "key_file": "tls.key"}


def test_sentinel_and_redis_cluster_settings_follow_the_spec() -> None:
    addresses = ["sentinel-0", "sentinel-1:26380"]
    asked = {"store": "Redis", "realm": "shop", "redis": {"addresses": addresses}}
    for mode, more in (("Sentinel", {"masterName": "main", "sentinelUsername": "watcher"}), ("Cluster", {})):
        asked["redis"] = {"addresses": addresses, "mode": mode, **more}
        tree = yaml.safe_load(settings_file(wanted(sessions=asked), starting_with=None, present=""))
        options = store_options(validate_settings_tree(tree, under="sybline.yaml"))
        assert options.mode == mode.lower()
        assert [host for host, _ in options.addresses] == ["sentinel-0", "sentinel-1"]
        assert (options.master_name, options.sentinel_username) == (
            more.get("masterName", ""),
            more.get("sentinelUsername", ""),
        )


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"sessions": {"store": "Redis", "realm": "shop"}}, r"spec\.sessions\.redis: is missing"),
        ({"sessions": sessions(addresses=["red is"])}, r"spec\.sessions\.redis\.addresses: 'red is' is not allowed"),
        ({"sessions": sessions(addresses=["redis://me:secret@redis"])}, r"spec\.sessions\.redis\.addresses: .*without"),
        ({"sessions": sessions(addresses=["redis"])}, r"has no effect without TLS"),
        ({"config": {"redis": {"addresses": "redis"}}}, r"spec\.config\.redis .* spec\.sessions\.redis"),
        ({"config": {"sessions": {"store": "redis"}}}, r"spec\.config\.sessions\.store .* use spec\.sessions\.store"),
        ({"sessions": sessions(), "config": {"sessions": 5}}, r"spec\.config\.sessions: "),
        (
            {"sessions": sessions(), "podTemplate": {"volumes": [{"name": "redis", "emptyDir": {}}]}},
            r"volumes\.redis: this volume is the operator's",
        ),
    ],
)
def test_invalid_session_store_error_names_the_field(spec: Json, words: str) -> None:
    with pytest.raises(SpecError, match=words):
        parse_spec(spec)


def test_user_volume_named_redis_is_allowed_without_a_redis_session_store() -> None:
    assert parse_spec({"podTemplate": {"volumes": [{"name": "redis", "emptyDir": {}}]}})


def test_redis_settings_cannot_reference_an_operator_managed_secret() -> None:
    spec = parse_spec({"sessions": sessions(passwordSecretRef={"name": "orders-admin"})})
    with pytest.raises(SpecError, match=r"passwordSecretRef: the Secret orders-admin is the operator's"):
        check_references(spec, NAMES)


def test_session_store_change_is_reported_as_a_spec_change() -> None:
    before, after = (
        summarise_template(each, settings_requiring_restart(each)) for each in (wanted(), wanted(sessions=sessions()))
    )
    assert before.spec != after.spec
    assert {"config: sessions.store", "config: redis.addresses"} <= set(describe_changes(before, after))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("values", "words"),
    [
        (None, "passwordSecretRef: the Secret redis does not exist"),
        (
            {**VALUES, "password": b" \n"},
            "passwordSecretRef: the Secret redis has no usable password: the secret is empty",
        ),
        (
            {key: VALUES[key] for key in ("password", "tls.crt", "tls.key")},
            "caSecretRef: the Secret redis has no key ca.crt",
        ),
        (
            {**VALUES, "ca.crt": b"-----"},
            "caSecretRef: the Secret redis has no usable ca.crt: does not hold PEM certificates",
        ),
        (
            {**VALUES, "tls.key": AUTHORITY.issue().key},
            "certificateSecretName: the Secret redis has no usable tls.key: ",
        ),
    ],
)
def test_missing_or_invalid_redis_secret_blocks_the_restart(
    kube: Kube, monkeypatch: pytest.MonkeyPatch, values: dict[str, bytes] | None, words: str
) -> None:
    settle(kube)
    before = kube.objects[WORKLOAD]["spec"]["template"]
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    kube.objects[CLUSTER]["spec"] = {"sessions": sessions()}
    monkeypatch.setattr("sybline_operator.reconcile.make_plan", lambda *_: Plan(WriteTemplate("as the spec says")))
    if values is not None:
        add_secret(kube, values)
    told = reconcile_once(kube)
    for condition in ("SpecValid", "Ready"):
        assert (told[condition]["status"], told[condition]["reason"]) == ("False", "SpecRefused")
        assert f"spec.sessions.redis.{words}" in told[condition]["message"]
    assert f"spec.sessions.redis.{words}" in kube.objects[CLUSTER]["status"]["phase"]
    assert kube.objects[WORKLOAD]["spec"]["template"] == before
    add_secret(kube, VALUES)
    assert reconcile_once(kube)["SpecValid"]["status"] == "True"
    assert kube.objects[WORKLOAD]["spec"]["template"] != before


@pytest.mark.slow
def test_missing_pepper_secret_is_reported_and_blocks_pod_creation(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"pepperSecretRef": {"name": "redis"}}
    settle(kube)
    phase = kube.objects[CLUSTER]["status"]["phase"]
    assert "spec.pepperSecretRef: the Secret redis does not exist" in phase
    assert WORKLOAD not in kube.objects
    add_secret(kube, {"pepper": b"of old"})
    settle(kube)
    assert WORKLOAD in kube.objects
