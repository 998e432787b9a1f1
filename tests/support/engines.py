"""The gRPC engine of the members and servers that tests start. TESTS_GRPC_ENGINE selects it for the whole suite."""

import os
from typing import Final

from sybline.api.engines.interface import EngineUnavailableError
from sybline.api.engines.nghttp2.library import load_library
from tests.support.needs import missing

ENGINE: Final = os.environ.get("TESTS_GRPC_ENGINE") or "auto"


def engine_settings(engine: str) -> dict[str, str]:
    """Return the settings of a member's process."""
    return {"SYBLINE_GRPC__ENGINE": engine}


def require_nghttp2() -> None:
    """Skip the running test if the nghttp2 engine cannot run here."""
    try:
        load_library()
    except EngineUnavailableError as error:
        missing(f"{error}: install Debian's package libnghttp2-14")
