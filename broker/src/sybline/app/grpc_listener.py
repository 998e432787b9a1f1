"""Reports at startup how the member serves gRPC."""

import structlog

from sybline import limits
from sybline.api.engines.grpcio_direct import DirectGrpcioEngine
from sybline.api.engines.grpcio_relayed import FILES_PER_RELAY
from sybline.api.server import ApiServer
from sybline.app.http_listeners import count_rest_ports
from sybline.config.settings import Settings

log = structlog.get_logger(__name__)


def log_grpc_engine(settings: Settings, api: ApiServer) -> None:
    """Log the engine, and warn if it lacks the open files for its relays (ADR-0076)."""
    because = {"because": api.fallback_reason} if api.fallback_reason else {}
    log.info("grpc_engine", engine=api.engine.name, version=api.engine.version, **because)
    if isinstance(api.engine, DirectGrpcioEngine) and not api.requires_certificate:
        log.warning(
            "grpc_relay_disabled_by_open_files",
            effect="an aged connection may interrupt the job of a Node worker that does not resume",
            advice=f"raise the hard limit of open files (ulimit -Hn) to {_count_files_for_relays(settings)}, "
            f"or lower grpc.max_connections to {api.relays_max}",
        )


def _count_files_for_relays(settings: Settings) -> int:
    # The other listeners count with their settings, because their shares grow with the limit.
    rest = settings.rest.max_connections * count_rest_ports(settings)
    amqp = settings.amqp.max_connections if settings.amqp.enabled else 0
    return limits.OWN_OPEN_FILES_MAX + rest + amqp + FILES_PER_RELAY * settings.grpc.max_connections
