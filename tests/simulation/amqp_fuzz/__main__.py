"""Fuzzes one target with atheris: `python -m tests.simulation.amqp_fuzz TARGET [options of libFuzzer]`.

The corpus and any failing input stay in build/fuzz. To repeat a failure, pass its file instead of options.
"""

import argparse

from tests.support.fuzzing import fuzz

MEASURED = ("sybline.amqp", "sybline.delivery", "sybline.service.header_sets")

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("target", choices=("codec", "connection"))
arguments, options = parser.parse_known_args()
fuzz(arguments.target, f"tests.simulation.amqp_fuzz.{arguments.target}_target", MEASURED, options)
