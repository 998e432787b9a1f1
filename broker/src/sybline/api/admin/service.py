"""Builds sybline.v1.Admin, Queues, Exchanges, Vhosts and Accounts from their proto files.

The handler of an RPC has its name in snake case: `list_queues` serves ListQueues.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message_factory import GetMessageClass

from sybline.api.accounts import AccountMethods
from sybline.api.admin.accounts import AccountAdministration
from sybline.api.admin.changes import ChangeAdministration
from sybline.api.admin.exchanges import ExchangeAdministration
from sybline.api.admin.expiry import ExpiryMethods
from sybline.api.admin.groups import GroupAdministration
from sybline.api.admin.identities import IdentityMethods
from sybline.api.admin.job_figures import JobFigureMethods
from sybline.api.admin.job_history import JobHistoryMethods
from sybline.api.admin.lost_messages import LostMessageMethods
from sybline.api.admin.members import Members
from sybline.api.admin.messages import MessageAdministration
from sybline.api.admin.orphans import OrphanMethods
from sybline.api.admin.owned import OwnerMethods
from sybline.api.admin.permissions import PermissionMethods
from sybline.api.admin.queues import QueueAdministration
from sybline.api.admin.scans import ScanMethods
from sybline.api.admin.schedules import ScheduleMethods
from sybline.api.admin.settings import SettingsAdministration
from sybline.api.admin.streams import StreamAdministration
from sybline.api.admin.unique_keys import UniqueKeyMethods
from sybline.api.admin.vhosts import VhostAdministration
from sybline.api.dispatch import Dispatcher, Method, Service
from sybline.service.credentials import Credentials
from sybline.service.member import MemberServices
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2, vhosts_pb2

_ADMIN: Final = admin_pb2.DESCRIPTOR.services_by_name["Admin"]
_QUEUES: Final = queues_pb2.DESCRIPTOR.services_by_name["Queues"]
_VHOSTS: Final = vhosts_pb2.DESCRIPTOR.services_by_name["Vhosts"]
_EXCHANGES: Final = exchanges_pb2.DESCRIPTOR.services_by_name["Exchanges"]
_ACCOUNTS: Final = accounts_pb2.DESCRIPTOR.services_by_name["Accounts"]
ADMIN_SERVICE_NAMES: Final = tuple(each.full_name for each in (_ADMIN, _QUEUES, _VHOSTS, _EXCHANGES, _ACCOUNTS))
_PASSWORD_METHODS: Final = ("ListMembers", "MemberStatus", "MayStop")  # They must work without a leader.


def build_admin_services(services: MemberServices, dispatcher: Dispatcher) -> tuple[Service, ...]:
    """Return the services, and register their methods with the dispatcher."""
    api_context, gate, activity = services.api_context, services.gate, services.activity
    credentials = Credentials(api_context)
    accounts = AccountMethods(gate, credentials)
    owned = OwnerMethods(api_context, gate, credentials)
    streams = StreamAdministration(services)
    messages = MessageAdministration(services, streams)
    handlers = {
        _ADMIN: (
            Members(api_context, gate, credentials, activity),
            SettingsAdministration(api_context, gate),
            LostMessageMethods(api_context, gate),
            ExpiryMethods(api_context, gate),
            accounts,
        ),
        _QUEUES: (
            QueueAdministration(services),
            GroupAdministration(api_context, gate),
            ScheduleMethods(api_context, gate),
            JobFigureMethods(services),
            JobHistoryMethods(services),
            messages,
            ScanMethods(services, messages, streams),
            services.cancelling,
            UniqueKeyMethods(services),
            OrphanMethods(services),
            services.results,
            streams,
            owned,
        ),
        _VHOSTS: (VhostAdministration(api_context, gate), ChangeAdministration(services)),
        _EXCHANGES: (ExchangeAdministration(api_context, gate, activity),),
        _ACCOUNTS: (
            AccountAdministration(api_context, gate, accounts, activity),
            PermissionMethods(services.permissions),
            IdentityMethods(services),
            owned,
        ),
    }
    return tuple(
        Service(service.full_name, dispatcher, [_build_method(rpc, objects) for rpc in service.methods])
        for service, objects in handlers.items()
    )


def _build_method(rpc: MethodDescriptor, objects: Sequence[object]) -> Method[Any]:
    name = re.sub(r"\B([A-Z])", r"_\1", rpc.name).lower()
    found = [getattr(each, name) for each in objects if hasattr(each, name)]
    assert len(found) == 1, f"{rpc.full_name} needs one handler named {name}, but has {len(found)}"
    return Method(rpc.name, GetMessageClass(rpc.input_type), found[0], takes_password=rpc.name in _PASSWORD_METHODS)
