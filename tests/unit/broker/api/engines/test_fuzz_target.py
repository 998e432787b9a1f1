"""The seed corpus of `make test SUITE=fuzz-grpc` passes and covers the intended code paths."""

import importlib

import pytest

from tests.support.engines import require_nghttp2


@pytest.mark.slow
def test_fuzz_seeds_pass_and_cover_delivery_reflection_and_goaway() -> None:
    require_nghttp2()
    target = importlib.import_module("tests.simulation.grpc_fuzz.connection_target")  # Its import needs the library.
    received = [b"".join(target.check(seed)) for seed in target.list_seeds()]
    assert [b"body" in each for each in received[:2]] == [True, True]
    for text in (bytes(10_000), b"sybline.v1.Streams", b"goodbye!"):
        assert any(text in each for each in received), text
