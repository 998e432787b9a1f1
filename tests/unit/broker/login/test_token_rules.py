"""Token validation and identity mapping. `Site.expect` tries each token on every interface."""

import json
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from sybline import limits
from sybline.state_machine.commands import AssignRole, CreateRole, DeleteRole, DeleteUser, Permission
from sybline.util import rate_limited_warnings
from tests.support.cluster import ADMIN
from tests.support.issuer import ALL_SCOPES, Issuer
from tests.unit.broker.login.login_site import DENIED, OK, REJECTED, UNAVAILABLE, WORKER, Site, serving_logins

READER = "sybline.read:*/* sybline.tag:management"


async def test_tokens_of_one_subject_keep_separate_scopes(site: Site) -> None:
    wide, narrow = site.provider.token(), site.provider.token(scope=READER)
    await site.expect(OK, wide)
    await site.expect(DENIED, narrow)
    await site.expect(OK, wide)


@pytest.mark.slow
async def test_invalid_tokens_get_a_generic_error_and_the_cause_is_logged(site: Site) -> None:
    provider, other = site.provider, site.kubernetes
    kid, unknown_key = {"kid": provider.kid}, ec.generate_private_key(ec.SECP256R1())
    own_key = {"jku": f"{other.url}/keys", "x5u": other.url, "jwk": other.jwks["keys"][0]}
    cases = {
        "signature does not match": jwt.encode(provider.claims(), jwt.Key.load(unknown_key, "ES256"), headers=kid),
        "algorithm 'none'": jwt.encode(provider.claims(), None, "none", kid),
        "algorithm 'HS256'": jwt.encode(provider.claims(), jwt.Key.load("k" * 32, "HS256"), headers=kid),
        f"no signing key '{other.kid}'": other.token(iss=provider.url, headers=own_key),
        f"issuer '{other.url}' is not trusted": other.token(),
        "issuer None": provider.token(iss=None),
        "audience 'sybline2'": provider.token(aud="sybline2"),
        "audience None": provider.token(aud=None),
        "'ann' expired at": provider.token(0),
        "'a' has no valid exp": provider.token(sub="a", exp=None),
        "'b' has no valid exp": provider.token(sub="b", exp="9999999999"),
        "is not valid yet": provider.token(nbf=provider.now_s() + 60),
        "nbf is 17814-": provider.token(nbf=5 * 10**11),
        "neither sub nor client_id": provider.token(sub=None),
        "printable": provider.token(sub="a\nb"),
        "well-formed": provider.token(scope="sybline.tag:\ud800"),
        "the limit is 16384": provider.token(padding="x" * 12_300),
    }
    texts: set[str] = set()
    for cause, token in cases.items():
        await site.expect(REJECTED, token)
        assert cause in site.causes()
        texts = texts or set(site.errors)
    assert site.errors == texts
    assert other.requests == []
    assert not any(token.split(".")[1] in f"{site.amqp.logs}{texts}" for token in cases.values())


@pytest.mark.slow
async def test_token_of_16_kib_and_rs256_ps512_and_eddsa_signatures_are_accepted(site: Site) -> None:
    scope = " ".join([ALL_SCOPES, *(f"sybline.read:%2F/queue-{number}-*" for number in range(400))])
    tokens = (site.provider.token(scope=scope, padding="x" * size) for size in range(2_000))
    await site.expect(OK, next(each for each in tokens if len(each) >= limits.JWT_BYTES_MAX - 1))
    key = rsa.generate_private_key(65_537, 2_048)
    for pair in ((key, "RS256"), (key, "PS512"), (ed25519.Ed25519PrivateKey.generate(), "EdDSA")):
        site.provider.rotate(*pair)
        site.allow_refresh()
        await site.expect(OK, site.provider.token(aud=["other", "sybline"], sub=None, client_id="https://ü/1"))


@pytest.mark.slow
async def test_token_gets_a_users_permissions_only_if_its_issuer_and_subject_are_mapped_to_that_user(
    site: Site,
) -> None:
    await site.bind("worker", "PRODUCER")
    await site.expect(OK, site.kubernetes.token(sub=WORKER, scope=None))
    for subject in (ADMIN, "worker", WORKER):
        await site.expect(DENIED, site.provider.token(sub=subject, scope=READER))
    await site.expect(REJECTED, site.provider.token(sub=WORKER, iss=site.kubernetes.url))
    await site.expect(REJECTED, site.kubernetes.token(sub=WORKER, iss="https://127.0.0.1/other"))
    await site.expect(REJECTED, site.kubernetes.token(sub=WORKER, aud=["api"]))
    await site.expect(REJECTED, site.kubernetes.token(sub="system:serviceaccount:other:worker"))
    assert "'system:serviceaccount:other:worker' of kubernetes: it is bound to no user" in site.causes()
    await site.expect(OK, token := site.provider.token())
    await site.bind("reader", "CONSUMER", issuer=site.provider.url, subject="ann")
    await site.expect(DENIED, token)


@pytest.mark.slow
async def test_groups_claim_grants_mapped_roles_and_role_changes_apply_to_existing_tokens(site: Site) -> None:
    await site.expect(OK, site.provider.token(scope=None, groups=["other", "senders"]))
    await site.expect(DENIED, site.provider.token(scope=READER, groups=["ROOT", "eu"]))
    await site.expect(DENIED, token := site.provider.token(scope=READER, groups="own"))
    allowed = tuple(Permission(each, ("q",), ()) for each in ("SubmitMessage", "SubmitBatchedMessages"))
    site.api.log.apply(CreateRole(site.api.admin, "late", "{}", allowed))
    await site.expect(OK, token)
    site.api.log.apply(DeleteRole(site.api.admin, "late"))
    await site.expect(DENIED, token)


@pytest.mark.slow
async def test_signing_key_refresh_is_rate_limited_and_cached_keys_survive_a_provider_outage(site: Site) -> None:
    provider = site.provider
    await site.expect(OK, old := provider.token())
    provider.keys.clear()
    provider.rotate()
    await site.expect(REJECTED, provider.token())
    assert len(provider.requests) == 2
    site.allow_refresh()
    await site.expect(OK, provider.token())
    await site.expect(REJECTED, old)
    provider.status = 503
    site.allow_refresh()
    await site.expect(REJECTED, old)
    assert "the last refresh failed" in site.causes()
    await site.expect(OK, provider.token(sub="bob"))
    await site.amqp.connect()


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", ["CERTIFICATE_VERIFY_FAILED", "is not an https URL", "reports the issuer", "status 302"]
)
async def test_keys_come_only_from_the_issuer_over_verified_tls(site: Site, fault: str) -> None:
    provider = site.provider
    if fault == "status 302":
        provider.status = 302
    elif fault == "reports the issuer":
        provider.discovery["issuer"] = site.kubernetes.url
    else:
        provider.discovery["jwks_uri"] = (
            provider.url.replace("https", "http") if "URL" in fault else site.kubernetes.url
        )
    await site.expect(UNAVAILABLE, provider.token())
    assert fault in site.causes()
    assert len(provider.requests) == 1


@pytest.mark.slow
async def test_token_with_the_kubernetes_api_server_audience_is_rejected(tmp_path: Path) -> None:
    async with serving_logins(tmp_path, service_accounts={"audience": "api"}) as site:
        await site.bind("worker", "PRODUCER")
        await site.expect(UNAVAILABLE, site.kubernetes.token(sub=WORKER, aud=["api"]))
        assert "must differ from the API server" in site.causes()


@pytest.mark.slow
async def test_jwks_file_replaces_oidc_discovery_and_the_scopes_claim_is_configurable(tmp_path: Path) -> None:
    with Issuer(tmp_path / "own") as issuer:
        (path := tmp_path / "keys.json").write_text(json.dumps(issuer.jwks))
        oidc = {"issuer": issuer.url, "jwks_file": str(path), "scope_prefix": "none", "scopes_claim": "realm.roles"}
        async with serving_logins(tmp_path, oidc=oidc) as site:
            await site.expect(
                OK,
                issuer.token(realm=[{"roles": ["write:%2F/amq.{team}"]}, {"roles": "tag:management"}], team="default"),
            )
            await site.expect(DENIED, issuer.token(scope="write:*/amq.{team} tag:management", team="*"))
        assert issuer.requests == []


@pytest.mark.parametrize("is_deleted", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_deleting_or_disabling_a_user_ends_its_access(site: Site, is_deleted: bool) -> None:
    await site.bind("worker", "PRODUCER")
    before, admin = site.counts(), site.api.admin
    await site.expect(OK, token := site.kubernetes.token(sub=WORKER))
    site.api.log.apply(DeleteUser(admin, "worker") if is_deleted else AssignRole(admin, "worker", "DENY"))
    assert site.counts() == before
    await site.expect(REJECTED, token)


async def test_jwt_is_never_stored_or_logged_and_its_session_is_removed_at_expiry(site: Site) -> None:
    before = site.counts()
    await site.expect(OK, token := site.provider.token(60, sub="passer-by"))
    stored = f"{site.api.log.machine.dump()!r}{site.amqp.logs}"
    assert "passer-by" in stored
    assert not any(part in stored for part in token.split("."))
    site.api.log.advance(60)
    assert site.counts() == before
    assert b"passer-by" not in site.api.log.machine.dump()
    await site.expect(REJECTED, token)


async def test_the_audit_log_names_issuer_and_subject(site: Site) -> None:
    token = site.provider.token(scope=f"{ALL_SCOPES} sybline.tag:administrator")
    bearer = f"Bearer {token}"
    await (await site.amqp.channel("", password=token)).call("queue.declare", queue="a", durable=True)
    await site.rest.ask("POST", "/Queues/CreateQueue", {"name": "b"}, Authorization=bearer)
    for path in ("/vhosts/new", "/queues/new/c"):  # The scopes cover a virtual host that is younger than the session.
        assert (await site.management.ask(path, method="PUT", body={}, authorization=bearer)).status == 201
    lines = [each for each in site.amqp.logs if each["event"] == "administered"]
    assert [(each["by"], each["issuer"], each["subject"]) for each in lines] == [
        ("oidc:ann", site.provider.url, "ann")
    ] * 4


async def test_topic_publish_needs_a_scope_matching_the_routing_key_or_a_role(site: Site) -> None:
    async def publishes(key: str, scope: str, *groups: str) -> bool:
        channel = await site.amqp.channel("", password=site.provider.token(scope=scope, groups=groups))
        await channel.call("confirm.select")
        channel.publish(key, exchange="amq.topic")
        return (await channel.receive()).name == "basic.ack"

    scope = "sybline.write:*/* sybline.write:*/amq.*/{sub}.*"
    assert [await publishes(key, scope) for key in ("ann.1", "bob.1", "")] == [True, False, False]
    assert await publishes("bob.1", scope, "senders")


@pytest.mark.slow
async def test_repeated_failures_of_one_token_are_logged_once(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rate_limited_warnings, "INTERVAL_S", 3_600.0)
    tokens = site.provider.token(0), site.provider.token(nbf=site.provider.now_s() + 60)
    for token in tokens * 2:
        await site.expect(REJECTED, token)
        site.api.log.advance(1)
    assert len(site.causes().splitlines()) == len(tokens)


@pytest.mark.slow
async def test_invalid_subject_log_message_names_the_claim(site: Site) -> None:
    await site.expect(REJECTED, site.provider.token(sub=7, client_id="shop"))
    await site.expect(REJECTED, site.provider.token(sub=None, client_id=""))
    assert "sub must be a string, not 7" in site.causes()
    assert "client_id must have 1 to" in site.causes()
