"""Calls of the service Admin, and a valid request for each of its methods."""

from typing import Any

from sybline.v1 import admin_pb2 as pb
from sybline.v1 import admin_pb2_grpc
from tests.support.client import Client
from tests.support.memory_membership import JOINER

NO_AUTH = "no valid auth token provided"
NEW = "host-9:1111"

REQUESTS = {
    "ListMembers": pb.ListMembersRequest(),
    "AddMember": pb.AddMemberRequest(address=NEW, expected_version=4),
    "IdentifyMember": pb.IdentifyMemberRequest(address=NEW),
    "PromoteMember": pb.PromoteMemberRequest(id=JOINER, expected_version=4),
    "DrainMember": pb.DrainMemberRequest(id=3),
    "RemoveMember": pb.RemoveMemberRequest(id=3, expected_version=4),
    "UpdateMember": pb.UpdateMemberRequest(id=3, address="host-3:2222", expected_version=4),
    "TakeMessages": pb.TakeMessagesRequest(expected_version=4),
    "TransferLeadership": pb.TransferLeadershipRequest(),
    "MemberStatus": pb.MemberStatusRequest(),
    "RecordBackup": pb.RecordBackupRequest(id="backup"),
    "ListLostMessages": pb.ListLostMessagesRequest(),
    "DiscardLostMessages": pb.DiscardLostMessagesRequest(fingerprint="0"),
    "GetExpiry": pb.GetExpiryRequest(),
    "ResumeExpiry": pb.ResumeExpiryRequest(),
    "MayStop": pb.MayStopRequest(id=2),
    "UpdateSettings": pb.UpdateSettingsRequest(values={"queues.lease_s": "5"}),
}


async def call_admin(client: Client, method: str, request: Any) -> Any:
    stub = admin_pb2_grpc.AdminStub(client.channel)
    return await getattr(stub, method)(request, metadata=client.metadata, timeout=60)
