"""`sybline log inspect` and `sybline log verify`: examine the data directory of a stopped member."""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sybline.cli.arguments import add_command, add_group
from sybline.util.text import trim_path

if TYPE_CHECKING:
    from sybline.replication.recovery.inspection import DirectoryInfo

_EXAMPLES = """\
examples:
  sybline log inspect node_data           show term, vote, indexes and log files
  sybline log verify node_data            verify all checksums; print one line per finding

Stop the member first, or use a copy of its directory. These commands are read-only.
Exit status 0: no damage found; 1: something is damaged or unreadable.
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "log", "inspect and verify a member's data directory", _EXAMPLES)
    for name, run, help_text in (
        ("inspect", run_inspect, "show the contents of a data directory"),
        ("verify", run_verify, "verify every record and checksum"),
    ):
        parser = add_command(actions, name, help_text, examples=_EXAMPLES)
        parser.add_argument("directory", type=trim_path, metavar="DIR", help="data directory")
        parser.add_argument("--json", action="store_true", help="print one JSON document")
        parser.set_defaults(run=run)


def run_inspect(arguments: argparse.Namespace) -> int:
    """Print the contents of a data directory."""
    return _run_reporting_errors(arguments.directory, lambda: _inspect(arguments.directory, as_json=arguments.json))


def run_verify(arguments: argparse.Namespace) -> int:
    """Print everything that is damaged in a data directory."""
    return _run_reporting_errors(arguments.directory, lambda: _verify(arguments.directory, as_json=arguments.json))


def _run_reporting_errors(directory: Path, work: Callable[[], int]) -> int:
    """Run `work` on a data directory and return the exit status. An error is printed as one line."""
    from sybline.storage.errors import CorruptData, DirectoryInUse

    try:
        if not any(each.match("IDENTITY") or each.match("group-*") for each in directory.iterdir()):
            text = f"{directory}: not the data directory of a member (member.data_dir)"
            print(f"sybline: {text}", file=sys.stderr)
            return 1
        return work()
    except BrokenPipeError:  # `main` handles it
        raise
    except DirectoryInUse as error:
        print(f"sybline: {error}: stop the member, or use a copy", file=sys.stderr)
    except (CorruptData, OSError) as error:
        print(f"sybline: {' '.join(str(error).split())}", file=sys.stderr)
    return 1


def _inspect(directory: Path, *, as_json: bool) -> int:
    import msgspec

    from sybline.replication.recovery.inspection import inspect
    from sybline.storage.files import RealFiles

    info = inspect(RealFiles(), directory)
    print(msgspec.json.encode(info).decode() if as_json else "\n".join(_format_lines(info)))
    return 0


def _verify(directory: Path, *, as_json: bool) -> int:
    import msgspec

    from sybline.replication.recovery.inspection import verify
    from sybline.storage.files import RealFiles

    found = verify(RealFiles(), directory)
    if as_json:
        print(msgspec.json.encode(found).decode())
    else:
        for each in found:
            print(f"{each.path} at byte {each.offset}: {each.reason}. {each.advice}")
        print(f"damaged: {len(found)}" if found else "all sound")
    return 1 if found else 0


def _format_lines(info: "DirectoryInfo") -> list[str]:
    vote = f"for member {info.voted_for}" if info.voted_for else "for no member"
    lines = [
        f"member      {info.member} of cluster {info.cluster}, uid {info.cluster_uid}",
        f"term        {info.term}, voted {vote}",
        f"log         entries {info.first_index} to {info.last_index}, last of term {info.last_term}",
        f"generation  {info.generation}",
    ]
    if info.checkpoint_index:
        lines.append(
            f"checkpoint  index {info.checkpoint_index}, term {info.checkpoint_term}, {info.checkpoint_bytes:,} bytes"
        )
    else:
        lines.append("checkpoint  none")
    lines += [
        f"  member    {m.id} {m.name} {m.address or '-'} {'voter' if m.voter else 'learner'}"
        for m in info.checkpoint_members
    ]
    lines.append(f"{'file':<40} {'kind':<5} {'entries':>10} {'first':>14} {'last':>14} {'bytes':>14}")
    lines += [
        f"{f.name:<40} {f.kind:<5} {f.entries:>10} {f.first_index:>14} {f.last_index:>14} {f.bytes:>14,}"
        for f in info.files
    ]
    return lines
