"""Validates the request fields of sybline.v1.Admin, as `service/validation.py` does for the other services."""

import re
from typing import Final, Protocol

from sybline import limits
from sybline.addresses import split_address
from sybline.service.validation import invalid
from sybline.v1 import admin_pb2

_PRINTABLE: Final = re.compile(r"[!-~]+( [!-~]+)*")


class _RequestWithExpectedVersion(Protocol):
    @property
    def expected_version(self) -> int: ...

    def HasField(self, field_name: str) -> bool: ...


def check_member_id(member: int, *, field: str = "id") -> None:
    """Check the id of a member."""
    if not member:
        raise invalid(field, "id must be a member id greater than 0")
    if member >= limits.DRAWN_MEMBER_ID_END:
        most = limits.DRAWN_MEMBER_ID_END - 1
        raise invalid(field, "id {} exceeds the maximum member id, {}", member, most)


def require_expected_version(request: _RequestWithExpectedVersion) -> None:
    """Reject a change that does not name the configuration version it is based on."""
    if not request.HasField("expected_version"):
        text = "expected_version is required: pass the configuration version from ListMembers"
        raise invalid("expected_version", text)


def check_address(address: str) -> None:
    """Check that an address has the form `host:port`."""
    try:
        _, port = split_address(address)
    except ValueError:
        port = None
    if port is None:
        text = "address must be host:port, as the other members reach it: {}"
        raise invalid("address", text, address)


def check_member_name(name: str) -> None:
    """Check the name of a new member. If it is empty, the member's own name is used."""
    if name and (len(name) > limits.HOST_CHARACTERS_MAX or not _PRINTABLE.fullmatch(name)):
        text = "name must be up to {} printable ASCII characters: {}"
        raise invalid("name", text, limits.HOST_CHARACTERS_MAX, name)


def check_new_member(request: admin_pb2.AddMemberRequest) -> None:
    """Validate an AddMember request."""
    check_address(request.address)
    check_member_name(request.name)
    require_expected_version(request)


def check_promote_or_remove(request: admin_pb2.PromoteMemberRequest | admin_pb2.RemoveMemberRequest) -> None:
    """Validate a PromoteMember or RemoveMember request."""
    check_member_id(request.id)
    require_expected_version(request)


def check_member_update(request: admin_pb2.UpdateMemberRequest) -> None:
    """Validate an UpdateMember request."""
    check_member_id(request.id)
    check_address(request.address)
    require_expected_version(request)


def check_leadership_transfer(request: admin_pb2.TransferLeadershipRequest) -> None:
    """Validate a TransferLeadership request. Without a target, the leader chooses one."""
    if request.target:
        check_member_id(request.target, field="target")
