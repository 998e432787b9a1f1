"""Reports at startup how the member serves gRPC."""

import structlog

from sybline.api.server import ApiServer

log = structlog.get_logger(__name__)


def log_grpc_engine(api: ApiServer) -> None:
    """Log the engine."""
    because = {"because": api.fallback_reason} if api.fallback_reason else {}
    log.info("grpc_engine", engine=api.engine.name, version=api.engine.version, **because)
