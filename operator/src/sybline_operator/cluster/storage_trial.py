"""Tests a storage class before a disk is given up for it: a Job writes to a trial claim (ADR-0052).

That needs no permission to read StorageClasses, and also finds quotas and broken drivers. The two objects are the
whole state of a trial. A failure is only reported, so it holds up no other work.
"""

from typing import Final

from sybline_operator import limits
from sybline_operator.cluster.claims import parse_claim
from sybline_operator.cluster.idempotent_apply import delete_if_owned, is_rejection_or_webhook_failure
from sybline_operator.cluster.jobs import observe_job
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.past_events import last_event
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of, seconds_between
from sybline_operator.manifests.backup import JOB, TRIAL, trial_job
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.manifests.workload import standalone_claim
from sybline_operator.planning.observation import ObservedTrial

_CLAIM: Final = ("v1", "PersistentVolumeClaim")


def reconcile_trial(api: KubernetesApi, wanted: Wanted, now: str, *, is_needed: bool) -> ObservedTrial:
    """Run a trial of `spec.storage` and return its state, or delete one that is not needed.

    Raises:
        ApiError: the API server does not respond.
    """
    names = wanted.names
    listed = api.list(*_CLAIM, names.namespace, names.selector)
    claim = next((each for each in listed if each["metadata"]["name"] == names.trial), None)
    try:
        if claim is not None and is_needed and _is_current(claim, wanted):
            return _run_job(api, wanted, claim, now)
        delete_if_owned(api, wanted, *JOB, names.trial)  # Even a completed pod blocks the deletion of the claim.
        if claim is not None:
            api.delete(*_CLAIM, names.namespace, names.trial, uid=claim["metadata"]["uid"])
            return ObservedTrial(failure=_why_not_gone(claim, now))
        if is_needed and not api.create(standalone_claim(wanted, names.trial, {})):
            return ObservedTrial(failure=f"the claim {names.trial} has another owner")
    except ApiError as error:
        if not is_rejection_or_webhook_failure(error):
            raise
        return ObservedTrial(failure=str(error))
    return ObservedTrial()


def _is_current(body: Json, wanted: Wanted) -> bool:
    claim, storage = parse_claim(body), wanted.spec.storage
    is_same = not claim.has_other_class(storage.class_name) and claim.requested_bytes >= bytes_of(storage.size)
    return is_same and "deletionTimestamp" not in body["metadata"]


def _why_not_gone(claim: Json, now: str) -> str:
    is_late = seconds_between(claim["metadata"].get("deletionTimestamp", now), now) > limits.START_S
    return "the deletion of the previous trial claim does not finish" if is_late else ""


def _run_job(api: KubernetesApi, wanted: Wanted, claim: Json, now: str) -> ObservedTrial:
    names, desired = wanted.names, trial_job(wanted, claim["metadata"]["uid"])
    found = api.get(*JOB, names.namespace, names.trial)
    if found is None:
        api.create(desired)
        return ObservedTrial()
    if not belongs_to_cluster(found, names):
        return ObservedTrial(failure=f"the Job {names.trial} has another owner")
    job = observe_job(api, found, api.list("v1", "Pod", names.namespace, names.component_selector(TRIAL)), now)
    if not job.matches_template(desired):
        job.delete(api)
        return ObservedTrial()
    if job.phase == "Completed":
        return ObservedTrial(has_passed=True)
    if job.phase == "Failed":
        return ObservedTrial(failure=f"{job.problem}; to try again, delete the claim {names.trial}")
    event = ""
    if not parse_claim(claim).bound:
        event = last_event(api, names.namespace, claim["metadata"]["uid"], "ProvisioningFailed")
    # Provisioners and autoscalers retry, so only a class that does not exist fails before the timeout.
    is_missing = event.startswith("storageclass.") and event.endswith("not found")
    if is_missing or seconds_between(found["metadata"].get("creationTimestamp", now), now) > limits.START_S:
        return ObservedTrial(failure=event or job.problem or f"the Job {names.trial} does not finish")
    return ObservedTrial()
