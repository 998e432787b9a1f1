"""SyblineUser: permissions, the Secret, rotation and deletion."""

from typing import Any

import pika
import pytest

from sybline.client.connections.url import parse_url
from sybline.state_machine.commands import (
    AssignRole,
    ClientIdentity,
    DeleteUser,
    SetIdentities,
    SetPassword,
    UnassignRole,
)
from sybline.state_machine.permissions.actions import NAMED_ACTIONS, Action
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.v1 import accounts_pb2, vhosts_pb2
from tests.support.api_server import HANG_S
from tests.support.operator_specs import USER, accepts
from tests.unit.operator.topology_world import World


async def test_user_gets_its_permissions_and_a_credentials_secret_with_the_labels_from_its_spec(world: World) -> None:
    path = world.user("app", publish=["shop.*"], consume=["shop.orders"], commonMetadata={"labels": {"team": "shop"}})
    await world.settle()
    values, about = world.secret("app"), world.kube.objects[world.secret_path("app")]["metadata"]
    url = parse_url(values["SYBLINE_URL"], name="it")
    assert (url.addresses, url.username, url.password) == (("main.messaging.svc:2221",), USER, values["SYB_PASSWORD"])
    assert await accepts(world, url.password)
    assert (about["labels"]["team"], about["ownerReferences"][0]["name"]) == ("shop", "app")
    assert world.status(path)["secretVersion"] == about["resourceVersion"]
    assert [
        world.machine.vhost(0).may(USER, AccessQuery(Action.GET_MESSAGES, each)) for each in ("shop.orders", "shop.x")
    ] == [
        True,
        False,
    ]
    world.user("app", onDelete="Retain")
    await world.settle()
    about = world.kube.objects[world.secret_path("app")]["metadata"]
    assert ("team" in about["labels"], about["ownerReferences"], world.secret("app")) == (False, [], values)


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "port"), [("Disabled", 5672), ("SelfSigned", 5671)])
async def test_the_secret_has_an_amqp_url_while_the_cluster_serves_amqp(world: World, mode: str, port: int) -> None:
    password, cluster = "p@ss:/?#% ü", {"tenants": [{"namespace": "shop", "prefix": "shop."}], "tls": {"mode": mode}}
    world.kube.objects["/api/v1/namespaces/messaging/configmaps/main-ca"] = {"data": {"ca.crt": "PEM"}}
    world.put_secret("vault", password)
    world.user("app", passwordFrom={"name": "vault"})
    world.set_cluster(**cluster)
    await world.settle()
    before = world.secret("app")
    assert "SYB_AMQP_URL" not in before
    for amqp, virtual_host in (({}, "/"), ({"virtualHost": "a/b#c"}, "a/b#c")):
        world.set_cluster(**cluster, amqp={"enabled": True, **amqp})
        await world.settle()
        url = pika.URLParameters(world.secret("app")["SYB_AMQP_URL"])
        assert (url.host, url.port, url.virtual_host) == ("main.messaging.svc", port, virtual_host)
        assert (url.credentials.username, url.credentials.password) == (USER, password)
        assert (url.ssl_options is None) == (mode == "Disabled")
    world.set_cluster(**cluster)
    await world.settle()
    assert (world.secret("app"), world.events().count("DriftRepaired")) == (before, 0)


async def test_configure_permission_allows_declare_and_bind_only_for_matching_names(world: World) -> None:
    world.user("app", configure=["shop.tmp.*"])
    await world.settle()
    for action in NAMED_ACTIONS:
        assert [
            world.machine.vhost(0).may(USER, AccessQuery(action, name)) for name in ("shop.tmp.1", "shop.orders")
        ] == [
            True,
            False,
        ]


async def test_failed_secret_write_keeps_the_current_password_valid(world: World) -> None:
    path = world.user("app")
    await world.settle()
    old = world.secret("app")["SYB_PASSWORD"]
    world.kube.instead = lambda method, where: (403, {}) if method == "PATCH" and "/secrets/" in where else None
    world.user("app", rotatePassword="1")
    await world.settle()
    assert (world.reason(path), await accepts(world, old)) == ("SecretNotWritten", True)
    world.kube.instead = lambda *_: None
    await world.settle()
    new = world.secret("app")["SYB_PASSWORD"]
    assert (new != old, await accepts(world, old), await accepts(world, new)) == (True, True, True)
    assert "previousPasswordUntil" in world.status(path)
    world.user("app")
    await world.settle()
    assert world.secret("app")["SYB_PASSWORD"] == new, "removing the field rotates nothing"


async def test_password_change_in_the_referenced_secret_is_applied_to_the_user(world: World) -> None:
    path = world.user("app", passwordFrom={"name": "vault"})
    await world.settle()
    assert (world.reason(path), world.machine.credential(USER)) == ("PasswordMissing", None)
    for password in ("first@/", "second"):
        world.put_secret("vault", f"{password}\n")
        await world.settle()
        assert parse_url(world.secret("app")["SYBLINE_URL"], name="it").password == password
    assert [await accepts(world, each) for each in ("first@/", "second")] == [True, True]


async def test_drift_is_repaired_but_a_disabled_user_stays_disabled(world: World) -> None:
    admin, path = world.api.admin, world.user("app")
    await world.settle()
    password, other = world.secret("app")["SYB_PASSWORD"], await world.api.hasher.hash("other", deadline_s=HANG_S)
    for command, text in (
        (SetPassword(admin, USER, other), "another password"),
        (AssignRole(admin, USER, "ADMIN"), "had the roles"),
        (DeleteUser(admin, USER), "was missing"),
    ):
        world.by_hand(command)
        await world.settle()
        assert text in world.status(path)["lastDrift"]["message"]
        assert (await accepts(world, password), await accepts(world, "other")) == (True, False)
        assert world.machine.vhost(0).user(USER).roles == (f"user.{USER}",)
    del world.kube.objects[world.secret_path("app")]
    world.by_hand(AssignRole(admin, USER, "DENY"))
    await world.settle()
    assert (world.reason(path), "DENY" in world.machine.vhost(0).user(USER).roles) == ("Disabled", True)
    assert [await accepts(world, each) for each in (password, world.secret("app")["SYB_PASSWORD"])] == [True, True]


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"consume": ["shop*"]}, "NotAllowed"),
        ({"manage": ["*"]}, "NotAllowed"),
        ({"configure": ["*"]}, "NotAllowed"),
        ({"roles": ["CONSUMER"]}, "NotAllowed"),
        ({"username": "billing"}, "NotAllowed"),
        ({"username": "shop.boss"}, "Conflict"),
        ({"secretName": "theirs"}, "SecretConflict"),
        ({"commonMetadata": {"labels": {"a b": ""}}}, "InvalidSpec"),
    ],
)
async def test_forbidden_user_resource_changes_nothing(world: World, spec: dict[str, Any], reason: str) -> None:
    await world.api.add_user("shop.boss", "ROOT")
    world.put_secret("theirs", "kept")
    path, before = world.user("app", **spec), list(world.machine.credentials())
    await world.settle()
    assert (world.reason(path), list(world.machine.credentials())) == (reason, before)
    assert (world.secret("theirs"), world.secret_path("app") in world.kube.objects) == ({"password": "kept"}, False)


async def test_removed_tenant_namespace_loses_its_permissions(world: World) -> None:
    path = world.user("app", publish=["shop.*"])
    await world.settle()
    world.set_cluster()
    await world.settle()
    assert (world.reason(path), world.machine.vhost(0).may(USER, AccessQuery(Action.SUBMIT_MESSAGE))) == (
        "NotAllowed",
        False,
    )
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert (world.machine.vhost(0).may(USER, AccessQuery(Action.SUBMIT_MESSAGE)), world.events()) == (
        True,
        ["NotAllowed"],
    )


@pytest.mark.parametrize(("policy", "stays"), [("Delete", False), ("Retain", True)])
async def test_deletion_policy_of_a_user_applies_after_operator_downtime(
    world: World, policy: str, *, stays: bool
) -> None:
    path = world.user("app", onDelete=policy)
    await world.settle()
    world.delete(path, is_seen=False)
    await world.settle()
    assert (USER in world.machine.user_names(), world.machine.user_owner(USER)) == (stays, None)


@pytest.mark.parametrize("is_held_by_broker", [True, False], ids=["restore", "recovery"])
async def test_backup_restore_does_not_reenable_revoked_credentials(world: World, *, is_held_by_broker: bool) -> None:
    def may_publish(name: str) -> bool:
        return bool(world.machine.vhost(0).may(f"shop.{name}", AccessQuery(Action.SUBMIT_MESSAGE, "shop.orders")))

    paths = {name: world.user(name, publish=["shop.*"]) for name in ("app", "deleted", "banned", "blocked")}
    await world.settle()
    revoked = world.secret("app")["SYB_PASSWORD"]
    world.by_hand(AssignRole(world.api.admin, "shop.banned", "DENY"))
    # The broker stays as it was at the backup, while the resources move on.
    for name in ("deleted", "banned"):
        world.delete(paths[name], is_seen=False)
    del world.kube.objects[world.secret_path("app")]
    world.put_secret("blocked", "of someone else")
    if is_held_by_broker:
        world.reset_access()
        assert not any(map(may_publish, paths)), "before the operator has looked"
    world.set_cluster(cluster_uid="8", tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert (await accepts(world, revoked), await accepts(world, world.secret("app")["SYB_PASSWORD"])) == (False, True)
    assert [name for name in paths if may_publish(name)] == ["app"]
    assert world.events().count("UserDisabled") == 3
    before = world.machine.applied_index
    await world.settle()
    assert world.machine.applied_index == before
    for name in ("deleted", "banned"):
        world.user(name, publish=["shop.*"])
    await world.settle()
    assert (may_publish("deleted"), world.reason(paths["deleted"])) == (True, "Applied")
    assert world.reason(paths["banned"]) == "Disabled", "an administrator had disabled it"
    current = world.secret("app")["SYB_PASSWORD"]
    world.user("app", rotatePassword="again")
    await world.settle()
    assert await accepts(world, current), "later rotations have their grace period"


async def test_user_resource_is_applied_if_the_deny_role_was_removed_manually_between_two_backup_restores(
    world: World,
) -> None:
    tenants = [{"namespace": "shop", "prefix": "shop."}]
    path = world.user("app")
    await world.settle()
    world.delete(path, is_seen=False)
    world.set_cluster(cluster_uid="8", tenants=tenants)
    await world.settle()
    world.by_hand(UnassignRole(world.api.admin, USER, "DENY"))
    world.reset_access()
    world.set_cluster(cluster_uid="9", tenants=tenants)
    world.user("app")
    await world.settle()
    assert (world.reason(path), "Rejected" in world.events()) == ("Applied", False)


@pytest.mark.slow
async def test_service_account_login_replaces_the_users_password(world: World) -> None:
    def identities() -> tuple[ClientIdentity, ...]:
        return world.machine.vhost(0).user(USER).identities

    bound = (ClientIdentity("kubernetes", "system:serviceaccount:shop:worker"),)
    world.user("app")
    await world.settle()
    password, path = world.secret("app")["SYB_PASSWORD"], world.user("app", serviceAccountName="worker")
    await world.settle()
    assert (world.reason(path), identities()) == ("NotAllowed", ())
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}], serviceAccounts={"enabled": True})
    await world.settle()
    assert (world.reason(path), identities()) == ("Applied", bound)
    assert password not in str(world.secret("app"))
    assert await accepts(world, password), "running pods have the grace period"
    await world.assert_at_rest()
    world.by_hand(SetIdentities(world.api.admin, USER, (ClientIdentity("x509", "other"),)))
    world.restart_operator()
    world.user("app", serviceAccountName="worker", passwordGracePeriod="0s")
    await world.settle()
    assert (identities(), await accepts(world, password)) == (bound, False)
    rival = world.user("rival", serviceAccountName="worker")
    await world.settle()
    assert world.reason(rival) == "Conflict"
    world.user("app")
    await world.settle()
    assert (identities(), await accepts(world, world.secret("app")["SYB_PASSWORD"])) == ((), True)


@pytest.mark.parametrize(
    ("field", "name"), [("celeryExtras", "rpc"), ("celeryDirect", "shop.a"), ("dramatiq", "other")]
)
async def test_grants_for_applications_do_not_reach_beyond_a_prefix(world: World, field: str, name: str) -> None:
    path = world.user("app", **{field: [name]})
    await world.settle()
    assert f"spec.{field}" in world.status(path)["conditions"][0]["message"]


async def test_a_namespace_with_a_prefix_cannot_have_the_grant_for_celery(world: World) -> None:
    path = world.user("app", celery=["shop.tasks"])
    await world.settle()
    assert "spec.celery needs an empty prefix" in world.status(path)["conditions"][0]["message"]
    assert world.machine.credential(USER) is None


@pytest.mark.parametrize("vhost", ["", "eu"])
async def test_existing_role_with_the_name_of_a_user_does_not_widen_its_resource(world: World, vhost: str) -> None:
    await world.call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="eu"))
    everything = [accounts_pb2.Right(action="GetMessages", allow=["*"])]
    await world.call("Accounts.PutRole", accounts_pb2.PutRoleRequest(name=f"user.{USER}", rights=everything))
    user = accounts_pb2.CreateUserRequest(username=USER, password="secret", roles=[f"user.{USER}"])
    await world.call("Accounts.CreateUser", user, vhost)
    world.user("app", publish=["shop.*"])
    await world.settle()
    asked = AccessQuery(Action.GET_MESSAGES, "q"), AccessQuery(Action.SUBMIT_MESSAGE, "shop.a")
    assert [world.machine.vhost(0).may(USER, each) for each in asked] == [False, not vhost]
    assert world.machine.vhost(1).may(USER, asked[1]) is False
