"""Builds the Jobs that take, verify and restore backups. Only they get the S3 credentials (ADR-0018).

The Job that tests a storage class is built the same way.
"""

from datetime import timedelta
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import (
    DEFAULT_CONTAINER_ANNOTATION,
    Wanted,
    digest,
    metadata,
    pod_metadata,
)
from sybline_operator.manifests.configuration import (
    ADMIN_DIRECTORY,
    DATA_DIRECTORY,
    PEER_DIRECTORY,
    SECRET_KEY,
)
from sybline_operator.manifests.resources import job_resources
from sybline_operator.manifests.workload import RESTRICTED, pepper_variables, pod_security, standalone_claim
from sybline_operator.names import (
    BACKUP_KIND,
    CLIENT_PORT,
    GROUP,
    RESTORE_ANNOTATION,
    STORE_ANNOTATION,
    TEMPLATE_ANNOTATION,
    VERSION,
)
from sybline_operator.resource.backup import S3, Backup, RestoreSource
from sybline_operator.resource.pod_rules import APPARMOR_PREFIX

JOB: Final = ("batch/v1", "Job")
CRON_JOB: Final = ("batch/v1", "CronJob")
BACKUP: Final = "backup"  # a component, and the name of its container
VERIFY: Final = "verify"
RESTORE: Final = "restore"
TRIAL: Final = "trial"
_WRITE_FILE: Final = "import os; f = os.open('/data/trial', os.O_WRONLY | os.O_CREAT); os.write(f, b'x'); os.fsync(f)"
_DEFAULT_REQUESTS: Final = {"cpu": "50m", "memory": "128Mi"}
# These annotations of members name their container or their ports.
_MEMBERS_ONLY: Final = (APPARMOR_PREFIX, "prometheus.io/", DEFAULT_CONTAINER_ANNOTATION)
_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_MOUNTED: Final = "/etc/sybline"  # each volume under its name
_RESULT: Final = "--result-file=/dev/termination-log"  # The operator reads it from the pod's status.
_KEY_FLAG: Final = "--encryption-key-file"
_RETRIES: Final = 2
_STORE_POD_S: Final = 86_400
_FINISHED_JOB_S: Final = 86_400  # How long the Job of a SyblineBackup stays, for its log.
_LATE_START_S: Final = 3_600  # Without a deadline, a CronJob that has missed 100 starts may never start again.


def cron_job(wanted: Wanted, backup: Backup) -> Json:
    """Return the CronJob that takes backups on `spec.backup.schedule`."""
    job = _job(wanted, wanted.names.backup_cron_job, _backup_spec(wanted, backup, []), backup.s3)
    return _cron_job(wanted, backup, job, backup.schedule, is_suspended=backup.suspend)


def verify_cron_job(wanted: Wanted, backup: Backup, *, has_backup: bool) -> Json:
    """Return the CronJob that verifies the latest backup. It is suspended until a backup exists."""
    arguments = [BACKUP, VERIFY, f"--from={backup.s3.url}", f"--source-cluster={wanted.names.cluster_id}"]
    spec = _job_spec(_job_pod_template(wanted, VERIFY, backup.s3, arguments, []), backup.timeout)
    job = _job(wanted, wanted.names.cron_job(VERIFY), spec, backup.s3)
    return _cron_job(wanted, backup, job, backup.verify_schedule, is_suspended=backup.suspend or not has_backup)


def _cron_job(wanted: Wanted, backup: Backup, job: Json, schedule: str, *, is_suspended: bool) -> Json:
    return {
        "apiVersion": CRON_JOB[0],
        "kind": CRON_JOB[1],
        "metadata": metadata(wanted, job["metadata"]["name"]),
        "spec": {
            "schedule": schedule,
            "timeZone": backup.time_zone,
            "suspend": is_suspended,
            "concurrencyPolicy": "Forbid",
            "startingDeadlineSeconds": _LATE_START_S,
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 1,
            "jobTemplate": {
                "metadata": {key: job["metadata"][key] for key in ("labels", "annotations")},
                "spec": job["spec"],
            },
        },
    }


def on_demand_backup_job(wanted: Wanted, backup: Backup, request: Json) -> Json:
    """Return the Job that takes the backup for the SyblineBackup `request`, which becomes its owner."""
    about = request["metadata"]
    flags = [flag for field, flag in (("full", "--full"), ("pinned", "--pin")) if request["spec"].get(field)]
    spec = {**_backup_spec(wanted, backup, flags), "ttlSecondsAfterFinished": _FINISHED_JOB_S}
    job = _job(wanted, wanted.names.backup_job(about["uid"]), spec, backup.s3)
    owner = {"apiVersion": f"{GROUP}/{VERSION}", "kind": BACKUP_KIND, "name": about["name"], "uid": about["uid"]}
    job["metadata"]["ownerReferences"] = [{**owner, "controller": True}]
    return job


def final_backup_job(wanted: Wanted, backup: Backup, attempt: str) -> Json:
    """Return a backup Job of a move. Its name depends on `attempt`, so that an earlier one's result never counts."""
    spec = {**_backup_spec(wanted, backup, []), "ttlSecondsAfterFinished": _FINISHED_JOB_S}
    return _job(wanted, wanted.names.backup_job(f"{wanted.owner.uid} {attempt}"), spec, backup.s3)


def store_pod(wanted: Wanted, s3: S3, command: str) -> tuple[Json, list[str]]:
    """Return an idle pod with the store's credentials, and the arguments that `sybline backup COMMAND` needs in it."""
    template = _job_pod_template(wanted, VERIFY, s3, [], [])
    [container] = template["spec"]["containers"]
    container |= {"command": ["sleep", str(_STORE_POD_S)], "args": []}
    # Kubernetes ends the pod if its user's machine fails to delete it.
    spec = {**template["spec"], "activeDeadlineSeconds": _STORE_POD_S, "terminationGracePeriodSeconds": 1}
    owner = {**wanted.owner.reference(), "controller": False}
    about = {**template["metadata"], "generateName": f"{wanted.names.cluster}-store-", "ownerReferences": [owner]}
    flags = [
        each for each in _s3_container_settings(s3)[0] if command in (VERIFY, "prune") or not each.startswith(_KEY_FLAG)
    ]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": about, "spec": spec}, [f"--from={s3.url}", *flags]


def pvc_for_restore(wanted: Wanted) -> Json:
    """Return the first member's PVC, annotated as awaiting the restore. It has no owner reference yet."""
    claim = standalone_claim(wanted, wanted.names.claim(0), {RESTORE_ANNOTATION: "true"})
    del claim["metadata"]["ownerReferences"]
    return claim


def trial_job(wanted: Wanted, claim_uid: str) -> Json:
    """Return the Job that writes to the trial claim as a member would. The uid ties its result to that claim."""
    template = _pod_template(wanted, TRIAL, [claim_uid], [], [])
    template["spec"]["containers"][0]["command"] = ["python3", "-c", _WRITE_FILE]
    _mount_data(wanted, template, wanted.names.trial)
    # It has no deadline, so that it passes as soon as a missing class is created.
    return _job(wanted, wanted.names.trial, {"backoffLimit": _RETRIES, "template": template})


def _mount_data(wanted: Wanted, template: Json, claim: str) -> None:
    pod = template["spec"]
    pod["securityContext"] = {**pod_security(wanted), "fsGroupChangePolicy": "OnRootMismatch"}
    pod["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": claim}})
    pod["containers"][0]["volumeMounts"].append({"name": "data", "mountPath": "/data"})


def restore_job(wanted: Wanted, source: RestoreSource, *, voters: int) -> Json:
    """Return the Job that restores into the first PVC. Publishes stay disabled until there are `voters` voters."""
    spec, names = wanted.spec, wanted.names
    s3 = source.s3 or (spec.backup.s3 if spec.backup else None)
    assert s3 is not None, "the spec was validated"
    settings = {
        "member.cluster_id": names.cluster_id,
        "member.data_dir": DATA_DIRECTORY,
        "member.name": names.pod(0),
        "member.address": names.peer_address(names.pod(0)),
        "peer.secret_file": f"{PEER_DIRECTORY}/{SECRET_KEY}",
        "admin.username": "$(ADMIN_USERNAME)",
        "admin.password_file": f"{ADMIN_DIRECTORY}/password",
    }
    arguments = [
        RESTORE,
        f"--from={s3.url}",
        f"--backup={source.backup}",
        *([f"--source-cluster={cluster}"] if (cluster := _source_cluster(wanted, source)) else []),
        f"--if-none={source.if_none.lower()}",
        f"--voters={voters}",
        "--skip-if-restored",
        *(["--suspend-expiry"] if source.suspend_expiry else []),
        *([f"--set=member.max_state_version={spec.max_state_version}"] if spec.max_state_version else []),
        *(f"--set={key}={value}" for key, value in settings.items()),
    ]
    template = _job_pod_template(wanted, RESTORE, s3, arguments, [_secret_volume("peer", names.peer_secret)])
    _mount_data(wanted, template, names.claim(0))
    template["spec"]["containers"][0]["env"] += pepper_variables(wanted)
    return _job(wanted, names.restore_job, _job_spec(template, source.timeout))


def _source_cluster(wanted: Wanted, source: RestoreSource) -> str:
    """Return the `--source-cluster` value, which selects whose backups the restore Job may use.

    An explicit cluster ID in the spec wins. Otherwise, restoring the latest backup from this cluster's own S3 location
    uses this cluster's ID. "*" accepts any cluster, and "" leaves the choice to the restore command.
    """
    if source.cluster_id or source.backup != "latest":
        return source.cluster_id
    own = wanted.spec.backup and wanted.spec.backup.s3
    if source.s3 is None or (
        own and (source.s3.url.rstrip("/"), source.s3.endpoint) == (own.url.rstrip("/"), own.endpoint)
    ):
        return wanted.names.cluster_id
    return "*" if source.if_none == "Empty" else ""  # With Empty, the command takes no other cluster's unless asked.


def _job_spec(template: Json, timeout: timedelta) -> Json:
    return {"backoffLimit": _RETRIES, "activeDeadlineSeconds": int(timeout.total_seconds()), "template": template}


def store_digest(s3: S3) -> str:
    """Return what identifies a value of `spec.backup.s3`, so that a failure is not blamed on a later value."""
    return digest(s3.model_dump(exclude_defaults=True))


def _job(wanted: Wanted, name: str, spec: Json, s3: S3 | None = None) -> Json:
    """Return a Job, annotated with its pod template's hash so that an outdated Job can be detected and replaced."""
    store = {} if s3 is None else {STORE_ANNOTATION: store_digest(s3)}
    about = metadata(wanted, name, annotations={TEMPLATE_ANNOTATION: digest(spec["template"]), **store})
    return {"apiVersion": JOB[0], "kind": JOB[1], "metadata": about, "spec": spec}


def _backup_spec(wanted: Wanted, backup: Backup, flags: list[str]) -> Json:
    spec, names = wanted.spec, wanted.names
    arguments = [
        BACKUP,
        f"--to={backup.s3.url}",
        f"--keep={backup.keep}",
        f"--rate={backup.rate_mib_per_second}",
        *(f"--keep-{flag}={value}" for flag, value in backup.retention_by_age.items() if value),
        *flags,
        # Each member by itself, because a backup is incremental only if it reads the same member again.
        *(f"--server={names.peer_host(names.pod(ordinal))}:{CLIENT_PORT}" for ordinal in range(spec.replicas)),
        "--user=$(ADMIN_USERNAME)",
        f"--password-file={ADMIN_DIRECTORY}/password",
    ]
    volumes: list[Json] = []
    if spec.tls.enabled:
        arguments += [f"--ca={_MOUNTED}/ca/ca.crt", f"--server-name={names.client_host}"]
        volumes.append({"name": "ca", "configMap": {"name": names.client_ca_config_map}})
        if backup.certificate_secret_name:
            arguments += [f"--cert={_MOUNTED}/client/tls.crt", f"--key={_MOUNTED}/client/tls.key"]
            volumes.append(_secret_volume("client", backup.certificate_secret_name))
    return _job_spec(_job_pod_template(wanted, BACKUP, backup.s3, arguments, volumes), backup.timeout)


def _s3_container_settings(s3: S3) -> tuple[list[str], list[Json], list[Json]]:
    """Return the arguments, env vars and volumes for S3. Unset options are omitted, to support older images."""
    arguments = [f"--endpoint={s3.endpoint}"] if s3.endpoint else []
    variables: list[Json] = []
    volumes = []
    if s3.secret_name:
        variables += [_secret_variable(key, s3.secret_name, key) for key in _KEYS]
        variables.append(_secret_variable("AWS_SESSION_TOKEN", s3.secret_name, "AWS_SESSION_TOKEN", optional=True))
    variables.append({"name": "AWS_DEFAULT_REGION", "value": s3.region})
    variables.append({"name": "AWS_EC2_METADATA_DISABLED", "value": "true"})  # never borrow the node's credentials
    if s3.addressing_style:
        arguments.append(f"--addressing-style={s3.addressing_style.lower()}")
    if (ca := s3.ca_secret_ref) is not None:
        volumes.append(_secret_volume("s3-ca", ca.name))
        variables.append({"name": "AWS_CA_BUNDLE", "value": f"{_MOUNTED}/s3-ca/{ca.key}"})
    if (key := s3.encryption_key_secret_ref) is not None:
        volumes.append(_secret_volume("encryption", key.name))
        volumes[-1]["secret"]["items"] = [{"key": key.key, "path": "key"}]  # so that a missing key is named
        arguments.append(f"{_KEY_FLAG}={_MOUNTED}/encryption/key")
    return arguments, variables, volumes


def _resources(wanted: Wanted) -> Json:
    spec = wanted.spec
    own = spec.job_template.resources or (spec.backup.resources if spec.backup else {})
    return job_resources(wanted, own, _DEFAULT_REQUESTS)


def _pod_metadata(wanted: Wanted, component: str) -> Json:
    """Return a Job pod's metadata. Most member labels are omitted, so that user Services do not select it."""
    members, given, own = wanted.spec.pod_template, wanted.spec.job_template, pod_metadata(wanted, component)
    labels = {key: value for key, value in members.labels.items() if "inject" in key}
    annotations = {key: value for key, value in members.annotations.items() if not key.startswith(_MEMBERS_ONLY)}
    return {
        "labels": {**own["labels"], **labels, **given.labels},
        "annotations": {**own["annotations"], **annotations, **given.annotations},
    }


def _job_pod_template(wanted: Wanted, component: str, s3: S3, arguments: list[str], volumes: list[Json]) -> Json:
    names = wanted.names
    store_arguments, variables, store_volumes = _s3_container_settings(s3)
    volumes = [*volumes, *store_volumes]
    if component != VERIFY:
        volumes.insert(0, _secret_volume("admin", names.admin_secret))
        variables.insert(0, _secret_variable("ADMIN_USERNAME", names.admin_secret, "username"))
    if component == BACKUP:  # A proxy is for the store.
        variables.append({"name": "no_grpc_proxy", "value": names.peer_host(names.pod(0)).partition(".")[2]})
    template = _pod_template(wanted, component, [*arguments, *store_arguments, _RESULT], variables, volumes)
    if s3.service_account_name:
        template["spec"]["serviceAccountName"] = s3.service_account_name
    return template


def _pod_template(
    wanted: Wanted, component: str, arguments: list[str], variables: list[Json], volumes: list[Json]
) -> Json:
    spec = wanted.spec
    container = {
        "name": component,
        "image": wanted.image,
        "imagePullPolicy": spec.image_pull_policy,
        "args": arguments,
        "env": list({each["name"]: each for each in (*variables, *spec.job_template.env)}.values()),
        "resources": _resources(wanted),
        "securityContext": RESTRICTED,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [
            {"name": volume["name"], "mountPath": f"{_MOUNTED}/{volume['name']}", "readOnly": True}
            for volume in volumes
        ],
    }
    # The members' nodes, because a new disk is tied to the node or zone of the first pod that uses it.
    nodes = spec.scheduling.affinity.get("nodeAffinity")
    optional = {
        "affinity": nodes and {"nodeAffinity": nodes},
        "tolerations": spec.scheduling.tolerations,
        "nodeSelector": spec.scheduling.node_selector,
        "imagePullSecrets": spec.image_pull_secrets,
        "runtimeClassName": spec.pod_template.runtime_class_name,
    }
    return {
        "metadata": _pod_metadata(wanted, component),
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "securityContext": pod_security(wanted),
            "containers": [container],
            "volumes": volumes,
            **{key: value for key, value in optional.items() if value},
        },
    }


def _secret_volume(name: str, secret: str) -> Json:
    return {"name": name, "secret": {"secretName": secret, "defaultMode": 0o440}}


def _secret_variable(name: str, secret: str, key: str, **more: bool) -> Json:
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key, **more}}}
