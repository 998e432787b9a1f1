"""Runs a test on each gRPC engine, and on grpcio without its relay."""

import pytest

from tests.support.engines import DIRECT, require_nghttp2


@pytest.fixture(params=["nghttp2", "grpcio", DIRECT])
def engine(request: pytest.FixtureRequest) -> str:
    if request.param == "nghttp2":
        require_nghttp2()
    return str(request.param)
