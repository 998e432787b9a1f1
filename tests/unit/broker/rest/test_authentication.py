"""Tokens, and passwords in HTTP Basic authentication as `curl -u` sends them."""

import asyncio
import base64
from typing import Any

import pytest

from sybline import limits
from sybline.auth.tokens import new_token
from sybline.errors import NoLeader
from sybline.service.password_callers import PasswordAuthenticator
from sybline.state_machine.commands import OpenSession
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.unit.broker.rest.rest_site import RestAnswer, Site

pytestmark = pytest.mark.slow


def basic(user: str = ADMIN, secret: str = ADMIN_PASSWORD) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{secret}".encode()).decode()}


async def who_am_i(site: Site, user: str, secret: str, **headers: str) -> RestAnswer:
    return await site.ask("POST", "/Accounts/WhoAmI", None, **basic(user, secret), **headers)


async def test_get_login_returns_ok_only_for_a_valid_token(site: Site) -> None:
    assert (await site.ask("GET", "/login")).text == "OK"
    await site.ask("POST", "/logout")
    assert (await site.ask("GET", "/login")).status == 401
    site.headers = {}
    assert (await site.ask("GET", "/login")).status == 401


async def test_concurrent_basic_auth_requests_verify_the_password_once_and_open_no_session(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    verify, hashes = site.api.hasher.verify, []

    async def counted(*arguments: Any, **more: Any) -> bool:
        hashes.append(1)
        return await verify(*arguments, **more)

    monkeypatch.setattr(site.api.hasher, "verify", counted)
    site.api.log.proposed.clear()
    responses = await asyncio.gather(*(who_am_i(site, ADMIN, ADMIN_PASSWORD) for _ in range(20)))
    assert {(each.status, each.data["username"]) for each in responses} == {(200, ADMIN)}
    assert (len(hashes), [each for each in site.api.log.proposed if isinstance(each, OpenSession)]) == (1, [])


async def test_basic_auth_user_can_ack_at_any_member_but_another_user_cannot(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    await site.api.add_user("ann", "ROOT")
    [message] = (await site.ask("GET", "/queue/fetch?queue=orders", None, **basic())).data
    ack = {"queue": "orders", "id": message["id"]}
    assert (await site.ask("PUT", "/queue/ack", ack, **basic("ann", "ann"))).status == 409
    site.api.server.services.gate.passwords = PasswordAuthenticator(
        site.api.api_context
    )  # as a member that has not seen the user
    site.api.log.advance(1)
    assert (await site.ask("PUT", "/queue/ack", ack, **basic())).status == 202
    assert await site.counts("orders") == (0, 0)


@pytest.mark.parametrize("is_by_id", [True, False])
async def test_ending_a_basic_auth_session_requeues_messages_and_keeps_the_password_valid(
    site: Site, *, is_by_id: bool
) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    await site.api.add_user("ann", "ROOT")
    for _ in range(2):
        assert len((await site.ask("GET", "/queue/fetch?queue=orders", None, **basic("ann", "ann"))).data) == 1
        ended = {"id": (await who_am_i(site, "ann", "ann")).data["session"]} if is_by_id else {"username": "ann"}
        assert (await site.ask("POST", "/Accounts/EndSessions", ended)).data == {"ended": 1}
        assert await site.counts("orders") == (1, 0)


async def test_cached_password_is_invalidated_by_a_change_or_user_deletion(site: Site) -> None:
    await site.api.add_user("ann", "ROOT")
    change = {"username": "ann", "oldPassword": "ann", "newPassword": "new"}
    assert (await site.ask("PUT", "/accounts/password", change, **basic("ann", "ann"))).status == 200
    assert [(await who_am_i(site, "ann", each)).status for each in ("ann", "new", "ann")] == [401, 200, 401]
    await site.ask("DELETE", "/accounts/ann")
    assert (await who_am_i(site, "ann", "new")).status == 401


async def test_guesses_against_a_cached_password_are_throttled(site: Site) -> None:
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD)).status == 200
    wrong = await who_am_i(site, ADMIN, "guess")
    assert (wrong.status, wrong.data["detail"]) == (401, "the user name or the password is wrong")
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        await who_am_i(site, ADMIN, f"guess {number}")
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD)).status == 429
    site.api.log.advance(limits.FAILED_LOGIN_BACKOFF_S_MAX)
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD)).status == 200


async def test_wrong_passwords_count_toward_throttling_even_if_the_request_fails_before_verification(
    site: Site,
) -> None:
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD)).status == 200
    site.api.log.error = NoLeader("no leader")
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        assert (await who_am_i(site, ADMIN, f"guess {number}")).status == 503
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD)).status == 429


async def test_unknown_tokens_do_not_count_toward_login_throttling(site: Site) -> None:
    for _ in range(limits.FAILED_LOGINS_PER_MINUTE + 1):
        assert (await who_am_i(site, ADMIN, new_token())).status == 401
    await site.log_in()


async def test_basic_auth_is_rejected_from_web_pages_and_browsers_get_no_challenge(site: Site) -> None:
    forged = await who_am_i(site, ADMIN, ADMIN_PASSWORD, Origin="https://other.test")
    site.headers = {}
    opened, by_tool = await site.ask("GET", "/login", None, Accept="text/html"), await site.ask("GET", "/login")
    challenges = [(each.status, each.headers["www-authenticate"].split()[0]) for each in (forged, opened, by_tool)]
    assert challenges == [(401, "Bearer"), (401, "Bearer"), (401, "Basic")]


async def test_cross_site_image_request_cannot_use_cached_basic_auth(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    as_image = {"Sec-Fetch-Site": "cross-site", "Accept": "image/*"}
    response = await site.ask("GET", "/queue/fetch?queue=orders", None, **basic(), **as_image)
    assert (response.status, response.headers["www-authenticate"].split()[0]) == (401, "Bearer")
    assert await site.counts("orders") == (1, 0)


async def test_login_throttle_is_rechecked_after_waiting_for_a_concurrent_password_check(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    callers = site.api.server.services.gate.passwords
    lock, asked = asyncio.Lock(), asyncio.Event()
    callers._verifying[ADMIN, callers._digest(ADMIN_PASSWORD)] = lock
    with monkeypatch.context() as patch:
        patch.setattr(callers, "_check_cache", lambda *_: asked.set())  # as before the first verification
        await lock.acquire()
        waiting = asyncio.create_task(who_am_i(site, ADMIN, ADMIN_PASSWORD))
        await asked.wait()
    assert (await who_am_i(site, ADMIN, ADMIN_PASSWORD + " ")).status == 200  # caches the password
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        await who_am_i(site, ADMIN, f"guess {number}")
    lock.release()
    assert (await waiting).status == 429


async def test_a_cached_password_of_a_disabled_user_has_no_permissions(site: Site) -> None:
    await site.api.add_user("ann", "ROOT")
    assert (await site.ask("GET", "/members", None, **basic("ann", "ann"))).status == 200
    assert (await site.ask("PUT", "/accounts/roles/ann/DENY")).status == 201
    assert (await site.ask("GET", "/members", None, **basic("ann", "ann"))).status == 403


@pytest.mark.parametrize("path", ["/logout", "/Accounts/RenewSession"])
async def test_logout_and_session_renewal_reject_password_authentication(site: Site, path: str) -> None:
    response = await site.ask("POST", path, None, **basic())
    assert (response.status, response.data["reason"]) == (409, "TOKEN_REQUIRED")


async def test_basic_auth_has_the_permissions_of_its_user(site: Site) -> None:
    await site.api.add_user("ann", "PRODUCER")
    await site.api.add_user("bob", "ROOT")
    statuses = [(await site.ask("GET", "/members", None, **basic(user, user))).status for user in ("ann", "bob")]
    assert statuses == [403, 200]


async def test_old_and_new_password_share_a_basic_auth_session_during_rotation(site: Site) -> None:
    async def rotate(password: str) -> None:
        user = {"username": "ann", "owner": {"name": "test"}, "password_version": "1", "grace_ms": 5_000}
        assert (await site.ask("POST", "/Accounts/ApplyUser", {**user, "password": password})).status == 200

    await rotate("old")
    session = (await who_am_i(site, "ann", "old")).data["session"]
    await rotate("new")
    for password in ("old", "new", "old", "new"):
        assert (await who_am_i(site, "ann", password)).data["session"] == session
    site.api.clock.now_s += 6
    assert [(await who_am_i(site, "ann", password)).status for password in ("old", "new")] == [401, 200]
