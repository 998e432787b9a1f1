"""The method table of MQ.MQEndpoints (wire contract §2)."""

from typing import Any, Final

from sybline.api.accounts import AccountMethods
from sybline.api.dispatch import Dispatcher, Method, Service
from sybline.api.legacy.ack import AckMethods
from sybline.api.legacy.fetch import FetchMethod
from sybline.api.legacy.leader import LeaderMethod
from sybline.api.legacy.login import SessionMethods
from sybline.api.legacy.publish import PublishMethods
from sybline.api.legacy.queues import Queues
from sybline.service.context import ApiContext
from sybline.service.credentials import Credentials
from sybline.service.gate import Gate
from sybline.service.member import MemberServices
from sybline.v1 import mq_pb2 as mq

SERVICE_NAME: Final = "MQ.MQEndpoints"


def build_mq_service(services: MemberServices, dispatcher: Dispatcher) -> Service:
    """Build the gRPC service MQ.MQEndpoints, and register its methods with the dispatcher."""
    return Service(SERVICE_NAME, dispatcher, _build_methods(services.api_context, services.gate, FetchMethod(services)))


def _build_methods(api_context: ApiContext, gate: Gate, fetching: FetchMethod) -> tuple[Method[Any], ...]:
    """Return all methods, in the order of the wire contract."""
    credentials = Credentials(api_context)
    publishing, acking, queues = (
        PublishMethods(api_context, gate),
        AckMethods(api_context, gate, fetching.ids),
        Queues(api_context, gate),
    )
    sessions, accounts = SessionMethods(api_context, gate, credentials), AccountMethods(gate, credentials)
    leadership = LeaderMethod(api_context)
    return (
        Method("GetMessages", mq.RequestMessageData, fetching.get_messages),
        Method("SubmitMessage", mq.MessageInfo, publishing.submit_message, is_publish=True),
        Method("CreateQueue", mq.QueueInfo, queues.create_queue),
        Method("Ack", mq.AckUpdate, acking.ack),
        Method("Login", mq.Credentials, sessions.login, needs_session=False),
        Method("ChangePassword", mq.ChangeCredentials, accounts.change_password),
        Method("Nack", mq.AckUpdate, acking.nack),
        Method("DeleteQueue", mq.DeleteQueueInfo, queues.delete_queue),
        Method("AddRoutingKey", mq.AddRoute, queues.add_routing_key),
        Method("DeleteRoutingKey", mq.DeleteRoute, queues.delete_routing_key),
        Method("CreateUser", mq.UserCreds, accounts.create_user),
        Method("SubmitBatchedMessages", mq.BatchMessages, publishing.submit_batch, is_publish=True),
        Method("IsLeaderNode", mq.LeaderNodeRequest, leadership.is_leader_node, needs_session=False),
        Method("DeleteUser", mq.UserInformation, accounts.delete_user),
        Method("BatchAck", mq.BatchAckUpdate, acking.batch_ack),
        Method("BatchNack", mq.BatchNackUpdate, acking.batch_nack),
        Method("LogOut", mq.LogOutRequest, sessions.log_out),
        Method("CreateRole", mq.CreateRoleRequest, accounts.create_role),
        Method("AssignRole", mq.AssignRoleRequest, accounts.assign_role),
        Method("UnassignRole", mq.UnassignRoleRequest, accounts.unassign_role),
    )
