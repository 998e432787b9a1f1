"""Builds the engine that the setting `grpc.engine` names."""

from typing import Literal, TypeAlias

from sybline.api.engines.grpcio import GrpcioEngine
from sybline.api.engines.interface import EngineUnavailableError, GrpcEngine
from sybline.api.engines.nghttp2.library import load_library

EngineName: TypeAlias = Literal["auto", "nghttp2", "grpcio"]


def select_engine(name: EngineName) -> tuple[GrpcEngine, str]:
    """Return (engine, fallback reason). The reason is "" unless `auto` had to fall back to grpcio.

    Raises:
        EngineUnavailableError: nghttp2 was selected explicitly but cannot be used.
    """
    if name == "grpcio":
        return GrpcioEngine(), ""
    try:
        load_library()
    except EngineUnavailableError as error:
        if name == "auto":
            return GrpcioEngine(), str(error)
        advice = "install libnghttp2 1.61 or newer (Debian: libnghttp2-14), or set grpc.engine to auto"
        raise EngineUnavailableError(f"grpc.engine is nghttp2, but {error}; {advice}") from error
    from sybline.api.engines.nghttp2.server import Nghttp2Engine  # Its import needs the library.

    return Nghttp2Engine(), ""
