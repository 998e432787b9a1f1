"""Runs a test on each gRPC engine."""

import pytest

from tests.support.engines import require_nghttp2


@pytest.fixture(params=["nghttp2", "grpcio"])
def engine(request: pytest.FixtureRequest) -> str:
    if request.param == "nghttp2":
        require_nghttp2()
    return str(request.param)
