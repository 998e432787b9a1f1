"""Comparing RBAC rules with an audit log finds unused and missing permissions."""

from tests.e2e.audit import Request
from tests.e2e.rights import Right, judge

PODS = Right("", "pods", "list")
SECRETS = Right("", "secrets", "get")


def request(verb: str, resource: str, status: int = 200, subresource: str = "") -> Request:
    return Request(verb, "", resource, subresource, "here", "", status)


def test_check_passes_if_all_permissions_are_used() -> None:
    assert judge({PODS}, [request("list", "pods")]) == []


def test_unused_permission_is_reported() -> None:
    assert judge({PODS, SECRETS}, [request("list", "pods")]) == ["granted and never used: get secrets"]


def test_forbidden_request_is_reported_and_does_not_count_as_permission_use() -> None:
    requests = [request("list", "pods"), request("get", "secrets", 403)]
    assert judge({PODS}, requests) == ["forbidden: get secrets"]
    assert judge({PODS, SECRETS}, requests) == ["granted and never used: get secrets"]


def test_http_403_for_a_granted_permission_is_not_reported_as_a_missing_permission() -> None:
    requests = [request("get", "secrets", 200), request("get", "secrets", 403)]
    assert judge({SECRETS}, requests) == []


def test_request_with_a_404_response_counts_as_permission_use() -> None:
    assert judge({PODS, SECRETS}, [request("list", "pods"), request("get", "secrets", 404)]) == []


def test_apply_that_creates_an_object_uses_the_create_permission() -> None:
    rights = {Right("", "services", "create"), Right("", "services", "patch")}
    assert judge(rights, [request("patch", "services", 201)]) == []
    assert judge(rights, [request("patch", "services", 200)]) == ["granted and never used: create services"]


def test_request_to_a_subresource_counts_as_use_of_the_subresource_permission() -> None:
    rights = {Right("", "things/status", "patch")}
    assert judge(rights, [request("patch", "things", 200, "status")]) == []


def test_audit_log_without_the_service_account_fails_the_check() -> None:
    assert judge({PODS}, []) == ["the log has no request of the account"]
