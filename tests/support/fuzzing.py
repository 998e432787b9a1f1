"""Runs a fuzz target with atheris. The corpus and any failing input stay in build/fuzz.

A target is a module with `list_seeds()`, `check(data)` and optionally `mutate(mutate_bytes, data, size_max, seed)`.
"""

import hashlib
import importlib
import sys
from functools import partial
from pathlib import Path

import atheris

WORK = Path(__file__).resolve().parents[2] / "build/fuzz"


def mutate_bytes(data: bytes, size_max: int) -> bytes:
    return atheris.Mutate(data, size_max)  # `Fuzz` replaces this function, so it is looked up late.


def fuzz(name: str, module: str, measured: tuple[str, ...], options: list[str]) -> None:
    """`measured` has the prefixes of the modules that guide the fuzzer, and `options` are libFuzzer's."""
    source = Path(importlib.import_module("sybline").__path__[0])
    modules = {".".join(path.relative_to(source.parent).with_suffix("").parts) for path in source.rglob("*.py")}
    with atheris.instrument_imports(include=["sybline"], exclude=[m for m in modules if not m.startswith(measured)]):
        target = importlib.import_module(module)
    if all(each.startswith("-") for each in options):
        corpus = WORK / name
        corpus.mkdir(parents=True, exist_ok=True)
        for seed in target.list_seeds():
            (corpus / hashlib.sha1(seed).hexdigest()).write_bytes(seed)
        options = [*options, str(corpus)]
    defaults = [f"-artifact_prefix={WORK}/{name}-", "-timeout=20", "-max_len=8192", "-print_final_stats=1"]
    mutators = {"custom_mutator": partial(target.mutate, mutate_bytes)} if hasattr(target, "mutate") else {}
    atheris.Setup([sys.argv[0], *defaults, *options], target.check, **mutators)
    atheris.Fuzz()
