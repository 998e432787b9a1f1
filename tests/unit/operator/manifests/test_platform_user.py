"""`spec.runAsPlatformUser`, for OpenShift."""

from sybline_operator.manifests import backup, console, workload
from tests.unit.operator import desired


def test_no_pod_sets_a_user_or_group_id() -> None:
    schedules = {
        "s3": {"url": "s3://backups/orders", "secretName": "s3"},
        "schedule": "@daily",
        "verifySchedule": "@weekly",
    }
    wanted = desired.wanted(runAsPlatformUser=True, backup=schedules, bootstrap={"from": {}}, console={"enabled": True})
    for made in (
        workload.pod_template(wanted),
        backup.restore_job(wanted, wanted.spec.bootstrap.source, voters=3),
        backup.cron_job(wanted, wanted.spec.backup),
        backup.verify_cron_job(wanted, wanted.spec.backup, has_backup=True),
        console.deployment(wanted),
    ):
        assert [key for key in ("runAsNonRoot", "runAsUser", "runAsGroup", "fsGroup") if f"'{key}'" in str(made)] == [
            "runAsNonRoot"
        ]
