"""Fuzzes one target with atheris: `python -m tests.amqp_fuzz TARGET [options of libFuzzer]`.

The corpus and any failing input stay in build/fuzz. To repeat a failure, pass its file instead of options.
"""

import argparse
import hashlib
import importlib
import sys
from functools import partial
from pathlib import Path

import atheris

WORK = Path(__file__).resolve().parents[2] / "build/fuzz"
MEASURED = (
    "sybline.amqp",
    "sybline.delivery",
    "sybline.service.header_sets",
)  # The prefixes of the modules that guide it.


def mutate_bytes(data: bytes, size_max: int) -> bytes:
    return atheris.Mutate(data, size_max)  # `Fuzz` replaces this function, so it is looked up late.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", choices=("codec", "connection"))
    arguments, options = parser.parse_known_args()
    source = Path(importlib.import_module("sybline").__path__[0])
    modules = {".".join(path.relative_to(source.parent).with_suffix("").parts) for path in source.rglob("*.py")}
    with atheris.instrument_imports(include=["sybline"], exclude=[m for m in modules if not m.startswith(MEASURED)]):
        target = importlib.import_module(f"tests.amqp_fuzz.{arguments.target}_target")
    if all(each.startswith("-") for each in options):
        corpus = WORK / arguments.target
        corpus.mkdir(parents=True, exist_ok=True)
        for seed in target.list_seeds():
            (corpus / hashlib.sha1(seed).hexdigest()).write_bytes(seed)
        options.append(str(corpus))
    defaults = [f"-artifact_prefix={WORK}/{arguments.target}-", "-timeout=20", "-max_len=8192", "-print_final_stats=1"]
    mutators = {"custom_mutator": partial(target.mutate, mutate_bytes)} if hasattr(target, "mutate") else {}
    atheris.Setup([sys.argv[0], *defaults, *options], target.check, **mutators)
    atheris.Fuzz()


main()
