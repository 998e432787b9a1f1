"""Parses CheckAccess requests, and explains their verdicts."""

from typing import Final

from sybline import limits
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText, format_error_text
from sybline.service.validation import invalid
from sybline.state_machine.accounts.expressions import NO_PERMISSIONS
from sybline.state_machine.accounts.listing import ListedUser
from sybline.state_machine.permissions.actions import ENTITY_ACTIONS, NAMED_ACTIONS, Action
from sybline.state_machine.permissions.questions import BINDING_ACTIONS, GENERAL_QUESTIONS, AccessQuery
from sybline.state_machine.permissions.subject import ACCESS_LIST, Verdict
from sybline.state_machine.replies import Reason
from sybline.v1 import accounts_pb2 as pb

_NAME_BYTES_MAX: Final = 2 * limits.QUEUE_NAME_BYTES_MAX + 1  # EXCHANGE/KEY


def parse_access_check(request: pb.CheckAccessRequest) -> AccessQuery:
    """Validate a CheckAccess request. For an action without a named resource, the query has no name."""
    if request.action not in GENERAL_QUESTIONS:
        raise invalid("action", "there is no action {}; `sybline roles --help` lists them", request.action)
    if request.target and not (request.entity and request.action in (*BINDING_ACTIONS, Action.REDRIVE_QUEUE)):
        raise invalid(
            "target", "target requires entity, and one of the actions AddRoutingKey, DeleteRoutingKey or RedriveQueue"
        )
    if max(len(request.entity.encode()), len(request.target.encode())) > _NAME_BYTES_MAX:
        raise invalid("entity", "entity and target must each be at most {} bytes", _NAME_BYTES_MAX)
    name = request.entity if request.action in (*ENTITY_ACTIONS, *NAMED_ACTIONS) else ""
    return AccessQuery(request.action, name, request.target, request.amqp)


def build_check_access_response(user: ListedUser, question: AccessQuery, denial: Verdict) -> pb.CheckAccessResponse:
    """Build the CheckAccess response: whether the action is allowed, and a sentence that explains why."""
    if denial is None:
        text = format_error_text("user {} may do it", user.name)
    elif denial.reason is Reason.VHOST_NOT_FOUND:
        text = format_error_text("user {} may not connect to this virtual host", user.name)
    elif denial.reason is not Reason.FORBIDDEN:
        text = rejection_error(denial).text
    elif denial.values[1:] == (ACCESS_LIST,):
        template = "the access list of queue {} does not name user {}, nor one of its roles"
        text = format_error_text(template, denial.subject, user.name)
    else:
        what, name = "roles" if user.permissions == NO_PERMISSIONS else "permissions", denial.subject or question.name
        text = format_error_text(
            "the {} of user {} do not allow {}", TrustedText(what), user.name, TrustedText(denial.values[0])
        )
        text += format_error_text(" on {}", name) if name else ""
        text += f"; {rejection_error(denial).text}" if denial.values[1:] else ""
    return pb.CheckAccessResponse(allowed=denial is None, text=text, target=question.target, amqp=question.amqp)
