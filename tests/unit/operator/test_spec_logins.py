"""`spec.oidc`, `spec.serviceAccounts`, `spec.tls.clientLogin` and `spec.console.oidc`."""

import pytest

from sybline.config import load_settings
from sybline.config.values import split_role_mappings
from sybline_operator.json_object import Json
from sybline_operator.manifests import console
from sybline_operator.planning.restarts import RestartCause, assess_restart
from sybline_operator.resource.parsing import SpecError, parse_spec
from sybline_operator.resource.restarts import Restarts
from tests.support.observed_clusters import NOON, running, wish
from tests.support.operator_specs import ON, objects
from tests.unit.operator.desired import wanted

OIDC = {"issuer": "https://login.example", "audience": "mq", "caSecretRef": {"name": "company"}}
CLIENT_CA = {"clientCASecretRef": {"name": "clients"}}


def test_members_get_the_login_settings_and_their_files() -> None:
    roles = [{"group": "cn=a,o=b", "role": "x@y", "vhost": "eu"}]
    desired = wanted(oidc=OIDC | {"roles": roles}, serviceAccounts=ON, tls={"clientLogin": "URI"})
    pod = objects(desired)[0]["spec"]
    given = {each["name"]: each["value"] for each in pod["containers"][0]["env"][3:]}
    settings = load_settings(None, given, {"development": "true", "tls.enabled": "true"}).settings
    assert split_role_mappings(settings.oidc.roles) == [("cn=a,o=b", "x@y", "eu")]
    assert (settings.service_accounts.audience, settings.tls.client_login) == ("sybline", "uri")
    [mount] = (each["mountPath"] for each in pod["containers"][0]["volumeMounts"] if each["name"] == "login")
    [(ca, token, _)] = (each["projected"]["sources"] for each in pod["volumes"] if each["name"] == "login")
    assert str(settings.oidc.ca_file) == f"{mount}/{ca['secret']['items'][0]['path']}"
    assert (str(settings.service_accounts.directory), token["serviceAccountToken"]["path"]) == (mount, "token")
    pending = assess_restart(wish(desired), running(wanted()), Restarts(), approved_with="", now=NOON)
    assert pending is not None
    assert pending.cause is RestartCause.SPEC


def test_console_gets_the_oidc_provider_and_client_secret() -> None:
    client = {"clientId": "console", "clientSecretRef": {"name": "client"}, "token": "ID"}
    pod = console.deployment(wanted(oidc=OIDC, console={**ON, "oidc": client}))["spec"]["template"]["spec"]
    [container] = pod["containers"]
    assert {"--oidc-issuer=https://login.example", "--oidc-token=id"} <= {*container["args"]}
    assert f"--oidc-client-secret-file={container['volumeMounts'][-1]['mountPath']}/value" in container["args"]
    assert pod["volumes"][-1]["secret"]["items"] == [{"key": "client-secret", "path": "value"}]


@pytest.mark.parametrize(
    ("fields", "is_trusted", "warns"),
    [
        ({}, False, False),
        ({"scopePermissions": True}, False, True),  # The API server has stored this default of 0.11.0.
        ({"scopePrefix": "mq.", "scopesClaim": "scp"}, False, True),
        ({"scopePermissions": True, "scopePrefix": "mq."}, True, False),
    ],
)
def test_scopes_grant_nothing_until_a_person_has_turned_them_on(fields, is_trusted, warns) -> None:
    desired = wanted(oidc=OIDC | fields)
    given = {each["name"]: each["value"] for each in objects(desired)[0]["spec"]["containers"][0]["env"][3:]}
    assert given["SYBLINE_OIDC__SCOPE_PERMISSIONS"] == str(is_trusted).lower(), "members of 0.11.0 have another default"
    assert load_settings(None, given, {"development": "true"}).settings.oidc.scope_permissions is is_trusted
    assert bool(desired.spec.oidc.scope_warning) is warns


def test_oidc_settings_with_two_issuers_and_a_client_ca_are_passed_to_the_pods() -> None:
    oidc = {"issuer": "http://adfs.example/trust", "audience": "mq", "jwksUrl": "https://adfs.example/keys"}
    oidc |= {"extraAudiences": ["a", "b"], "audienceClaim": "cid", "subjectClaims": ["upn"], "scopePermissions": False}
    client = {"clientId": "c", "issuer": "https://adfs.example", "parameters": {"a": "b"}, "proxyUrl": "http://p:1"}
    desired = wanted(oidc=oidc, tls=CLIENT_CA | {"clientLogin": "URI"}, console={**ON, "oidc": client})
    pod = objects(desired)[0]["spec"]
    given = {each["name"]: each["value"] for each in pod["containers"][0]["env"][3:]}
    settings = load_settings(None, given, {"development": "true", "tls.enabled": "true"}).settings
    expected = {"extra_audiences": "a,b", "audience_claim": "cid", "subject_claims": "upn", "scope_permissions": False}
    assert expected.items() <= dict(settings.oidc).items()
    [[ca]] = (each["projected"]["sources"] for each in pod["volumes"] if each["name"] == "login")
    assert (ca["secret"]["name"], ca["secret"]["items"][0]["path"]) == ("clients", settings.tls.login_ca_file.name)
    [container] = console.deployment(desired)["spec"]["template"]["spec"]["containers"]
    assert {"--oidc-issuer=https://adfs.example", "--oidc-parameter=a=b"} <= {*container["args"]}
    assert {"name": "https_proxy", "value": "http://p:1"} in container["env"]


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"oidc": OIDC | {"issuer": "http://login.example"}}, "spec.oidc.issuer must be an https URL"),
        ({"serviceAccounts": {**ON, "audience": "https://kubernetes.default.svc"}}, "spec.serviceAccounts.audience"),
        ({"tls": {"mode": "Disabled", "clientLogin": "DNS"}}, "spec.tls.clientLogin"),
        ({"console": {"oidc": {"clientId": "console"}}}, "spec.console.oidc needs"),
        ({"oidc": OIDC, "console": {"oidc": {"clientId": "c", "parameters": {"state": "1"}}}}, "state is reserved"),
        ({"oidc": OIDC | {"jwksUrl": "http://login.example"}}, "spec.oidc.jwksUrl"),
        ({"tls": CLIENT_CA}, "spec.tls.clientCASecretRef needs"),
    ],
)
def test_invalid_login_settings_in_the_spec_are_rejected(spec: Json, text: str) -> None:
    with pytest.raises(SpecError, match=text):
        parse_spec(spec)
