"""A backup to a real S3 server, and its restore beside the cluster. It needs SeaweedFS's `weed` in PATH."""

from dataclasses import replace

from tests.e2e.backup_store import SECRET, await_backup, backup_store, request_backup
from tests.e2e.declared import Team
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, reason_in
from tests.e2e.scenarios.using_the_plugin import bind_role


def restore_beside(life: Life) -> None:
    """Back up the cluster on request, and restore it under another name, at first without its pepper."""
    staging, before = replace(life, name="staging"), life.incarnations()
    team = Team(life, life.kube)
    life.kube.apply(team.build("SyblinePolicy", "short", pattern="^none$", definition={"message-ttl": 100}))
    team.wait_ready("sybp/short")
    with backup_store(life.kube) as store:
        request_backup(life, "now")
        life.patch({"backup": {"s3": store.s3("beside"), "schedule": "@yearly"}})
        wait_for("the Secret is missed", lambda: 'secret "s3" not found' in _message(life), deadline_s=SETTLED_S)
        life.kube.apply(SECRET)
        backup = await_backup(life, "now")
        life.kube.kubectl("delete", "sybp/short")
        body = staging.resource(1)
        body["spec"]["bootstrap"] = {"from": {"s3": store.s3("beside")}}
        life.kube.apply(body)
        wait_for(
            lambda: f"the pepper is missed; it says {staging.status().get('phase')}",
            lambda: "wrong pepper" in staging.status().get("phase", ""),
            deadline_s=SETTLED_S,
        )
        assert (reason_in(staging.status(), "Ready"), staging.pods()) == ("RestoreFailed", {})
        assert backup["id"] in staging.status()["phase"]
        assert backup["id"] in staging.sybline(bind_role(life.kube, "sybline-plugin-backups"), "backup", "list")
        assert staging.sybline("backup", "verify").strip() == f"{backup['id']}: ok"
        staging.patch({"pepperSecretRef": life.body()["spec"]["pepperSecretRef"]})
        staging.settle(1)
        assert f"deleted backup {backup['id']}" in life.sybline("backup", "delete", backup["id"], "--yes")
    assert staging.status()["restoredFrom"]["backup"] == backup["id"]
    team.wait_warning("PolicyRetained")
    queues = [
        each.kube.kubectl("exec", f"{each.name}-0", "--", "sybline", "queues", "list") for each in (life, staging)
    ]
    original, restored = ([line.split()[0] for line in each.splitlines()] for each in queues)
    assert restored == original
    staging.uninstall()
    life.kube.kubectl("delete", "syblinebackup", "now")
    life.patch({"backup": None})
    wait_for("the CronJob is gone", lambda: not life.kube.list("cronjob"), deadline_s=SETTLED_S)
    assert life.incarnations() == before, "a member was restarted"


def _message(life: Life) -> str:
    return str(life.kube.get("syblinebackup", "now").get("status", {}).get("message"))


SCENARIOS = (Scenario("a backup on request, restored under another name", restore_beside, unnoticed=True),)
