"""Builds a member's AMQP listener, if the settings ask for one."""

from importlib.metadata import version
from typing import TYPE_CHECKING

import structlog

from sybline import limits
from sybline.api.server import ApiServer
from sybline.config.settings import Settings
from sybline.tls.member_tls import MemberTls
from sybline.util.process import open_files_max

if TYPE_CHECKING:
    from sybline.amqp.server import AmqpServer

log = structlog.get_logger(__name__)


def amqp_connection_limit(settings: Settings) -> int:
    """Return the AMQP connection limit, reserving file descriptors for storage, peers and the other listeners."""
    if not settings.amqp.enabled:
        return 0
    wanted = settings.amqp.max_connections
    possible = int((open_files_max() - limits.OWN_OPEN_FILES_MAX) * limits.AMQP_OPEN_FILES_RATIO)
    if possible < wanted:
        log.warning("amqp_connections_limited_by_open_files", allowed=possible, wanted=wanted)
    return min(wanted, possible)


def build_amqp_server(
    settings: Settings, api: ApiServer, tls: MemberTls | None, *, capacity: int
) -> "AmqpServer | None":
    """Return the listener, or None if it is off."""
    if settings.amqp_port is None:
        return None
    from sybline.amqp.context import AmqpContext  # Imported lazily to save memory.
    from sybline.amqp.server import AmqpServer

    context = AmqpContext(
        api.services,
        version=settings.amqp.server_version or version("sybline"),
        needs_certificate=settings.tls.enabled and settings.tls.client_auth == "required",
        ack_timeout_s=settings.amqp.consumer_timeout_s,
    )
    tls_context = None if tls is None else tls.http_context
    return AmqpServer(context, settings.listen.host, settings.amqp_port, capacity=capacity, tls=tls_context)
