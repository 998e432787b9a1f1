"""Fuzzes whole connections of the nghttp2 engine: `python -m tests.simulation.grpc_fuzz [options of libFuzzer]`.

To repeat a failure, pass its file in build/fuzz instead of options.
"""

import sys

from tests.support.fuzzing import fuzz

MEASURED = ("sybline.api.engines.nghttp2", "sybline.api.dispatch", "sybline.api.preauth", "sybline.api.messaging")

fuzz("grpc", "tests.simulation.grpc_fuzz.connection_target", MEASURED, sys.argv[1:])
