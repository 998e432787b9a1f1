"""The roles that short grants stand for."""

import pytest

from sybline.api.admin.accounts import parse_role_permissions
from sybline.conventions.user_grants import expand_grants
from sybline.v1 import accounts_pb2 as pb


@pytest.mark.parametrize("length", [20, 26, 30, 40])
def test_grant_for_as_many_queues_as_release_0_9_allowed_fits_into_a_role(length: int) -> None:
    queues = [f"{number:0{length}}" for number in range(100)]
    allowed = expand_grants({"celery": queues})
    parse_role_permissions("app", [pb.Right(action=action, allow=names) for action, names in allowed.items()])
    assert set(queues) <= set(allowed["GetMessages"])


def test_grant_for_as_long_a_prefix_as_release_0_9_allowed_fits_into_a_role() -> None:
    allowed = expand_grants({"celery": ["jobs", "a" * 254 + "*"]})
    parse_role_permissions("app", [pb.Right(action=action, allow=names) for action, names in allowed.items()])
    assert "<replace>jobs" in allowed["PurgeQueue"]
