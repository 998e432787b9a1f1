"""Builds the engine that the setting `grpc.engine` names."""

from typing import Literal, TypeAlias

from sybline.api.engines.grpcio_direct import DirectGrpcioEngine
from sybline.api.engines.grpcio_relayed import RelayedGrpcioEngine
from sybline.api.engines.interface import EngineUnavailableError, GrpcEngine
from sybline.api.engines.nghttp2.library import load_library

EngineName: TypeAlias = Literal["auto", "nghttp2", "grpcio"]


def select_engine(name: EngineName, *, may_relay: bool = True) -> tuple[GrpcEngine, str]:
    """Return (engine, fallback reason). The reason is "" unless `auto` had to fall back to grpcio.

    `may_relay` says whether the open files and the TLS settings allow grpcio's relays.

    Raises:
        EngineUnavailableError: nghttp2 was selected explicitly but cannot be used.
    """
    portable = RelayedGrpcioEngine if may_relay else DirectGrpcioEngine
    if name == "grpcio":
        return portable(), ""
    try:
        load_library()
    except EngineUnavailableError as error:
        if name == "auto":
            return portable(), str(error)
        advice = "install libnghttp2 1.61 or newer (Debian: libnghttp2-14), or set grpc.engine to auto"
        raise EngineUnavailableError(f"grpc.engine is nghttp2, but {error}; {advice}") from error
    from sybline.api.engines.nghttp2.server import Nghttp2Engine  # Its import needs the library.

    return Nghttp2Engine(), ""
