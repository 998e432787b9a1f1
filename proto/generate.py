"""Generates the Python code of the wire contracts, for `make proto`.

The compiler's output demands a protobuf and a grpcio as new as the compiler, which would lock many applications out of
the client. An old compiler has no wheels for new Pythons. So the few lines that need new versions are removed here, and
`make test SUITE=installs` runs the result on the lowest versions that pyproject.toml allows.
"""

import re
import subprocess
import sys
from pathlib import Path

# By the end of a file's name. What is left of a message module only hands a serialized descriptor to the runtime.
_NEEDS_NEW_VERSIONS = {
    "_pb2.py": (
        r"from google\.protobuf import runtime_version as _runtime_version\n",
        r"_runtime_version\.ValidateProtobufRuntimeVersion\(.*?\n\)\n",
    ),
    "_pb2_grpc.py": (
        r"import warnings\n",
        r"\nGRPC_GENERATED_VERSION = .*?\n    \)\n",
        r",\n +_registered_method=True",  # grpcio has registered methods from 1.63 on, and works without them.
        r"    server\.add_registered_method_handlers\(.*?\)\n",
    ),
}


def compile_contracts(include: Path, output: Path) -> list[Path]:
    """Compiles all contracts below `include`, and returns the paths of their modules, without the endings."""
    contracts = sorted(include.rglob("*.proto"))
    outputs = [f"--{kind}_out={output}" for kind in ("python", "pyi", "grpc_python")]
    command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{include}", *outputs, *map(str, contracts)]
    if status := subprocess.run(command, check=False).returncode:  # noqa: S603  # the repository's own files
        sys.exit(status)  # The compiler has printed why.
    return [output / contract.relative_to(include).with_suffix("") for contract in contracts]


def main() -> None:
    """Writes the modules of the broker's API and of KEDA's, which only the operator loads."""
    compile_contracts(Path("operator/src"), Path("operator/src"))
    for stem in compile_contracts(Path("proto"), Path("broker/src")):
        for ending, patterns in _NEEDS_NEW_VERSIONS.items():
            module = stem.with_name(stem.name + ending)
            module.write_text(re.sub("|".join(patterns), "", module.read_text(), flags=re.DOTALL))


if __name__ == "__main__":
    main()
