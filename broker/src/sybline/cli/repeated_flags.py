"""Notices a flag that is given twice with different values, of which argparse would silently keep the last."""

import argparse
from collections.abc import Sequence
from typing import Any, Final

from sybline.cli.arguments import print_diagnostics
from sybline.util.text import escape_controls

_FILTER: Final = (
    "--count --job --job-id --job-state --group --tenant --contains --error --error-type --cause --reason --session "
    "--header --since --until"
)
_RETENTION: Final = "--keep --keep-for --keep-hourly --keep-daily --source-cluster"
# By command, the flags that select what it deletes or moves. Who gives two of them may mean that both must hold, and
# the later one alone could then select more.
_SELECTING: Final = {
    "queues purge": _FILTER,
    "queues redrive": _FILTER,
    **dict.fromkeys(("jobs retry", "jobs run-now", "jobs cancel"), f"{_FILTER} --state"),
    "backup": _RETENTION,
    "backup prune": _RETENTION,
    "exchanges unbind": "--queue --to-exchange --argument",
    "move": "--vhost --queue",
}


class RepeatedFlags:
    """The values that one command line has given so far."""

    def __init__(self) -> None:
        self._given: dict[tuple[str, str], tuple[argparse.Action, object]] = {}

    def check(self, command: str, action: argparse.Action, value: Any, words: Sequence[str]) -> None:
        """Record a parsed value. If it replaces another, warn, or raise ArgumentError for a selecting flag."""
        for key, each in _list_assignments(action, value, words):
            earlier, before = self._given.get((action.dest, key), (action, each))
            self._given[action.dest, key] = action, each
            if before == each:
                continue
            problem = f"{key} is given twice with different values".lstrip()
            if earlier.option_strings != action.option_strings:
                problem = f"contradicts {earlier.option_strings[0]}"
            if not action.option_strings or action.option_strings[-1] in _SELECTING.get(command, "").split():
                raise argparse.ArgumentError(action, f"{problem}; give only one")
            text = f"{action.option_strings[0]} {problem}; the last one applies"
            print_diagnostics([escape_controls(text)], kind="warning: ")


def _list_assignments(action: argparse.Action, value: Any, words: Sequence[str]) -> list[tuple[str, object]]:
    """Return what an argument sets, as (key, value). The key is empty unless the argument is NAME=VALUE."""
    if isinstance(action, argparse.BooleanOptionalAction):  # Its value is in its spelling.
        return [("", word.startswith("--no-")) for word in words if word in action.option_strings]
    if "=" in str(action.metavar) and action.dest != "oidc_parameter":  # A query may repeat a name.
        pairs = value if action.nargs else [value]
        return [(key, repr(each)) for key, each in pairs]  # In a header, 1 is not true.
    if isinstance(action, argparse._AppendAction):  # All values apply, unless a subcommand has the flag too.
        return [("", action)]
    if not action.option_strings:
        return []
    return [("", action.const if action.nargs == 0 else value)]
