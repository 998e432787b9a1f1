"""The argument parser: short errors with suggestions, and a help that groups the commands."""

import argparse
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, NoReturn

from sybline.cli.arguments import parse_text, redact_secrets
from sybline.cli.repeated_flags import RepeatedFlags
from sybline.util.text import escape_controls, trim


class Parser(argparse.ArgumentParser):
    """A parser that requires UTF-8 for arguments without `type=`, and names the subcommand in errors."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.suggest_on_error = True  # Python 3.14 has it off by default.
        self.register("type", None, parse_text)
        self.texts = ""  # the positional that also takes words after options, which argparse considers unknown
        self.deferred: Callable[[Parser], None] | None = None  # what adds its arguments, until they are added
        self.sections: Mapping[str, Sequence[str]] = {}  # the names of its commands, by heading
        self.needs_command_first = False  # A subcommand's defaults would replace the flags before it.
        self.operand = ""  # The hidden flag that takes a word in place of a command, as in `sybline jobs QUEUE`.
        self._words: list[str] = []
        self.repeated = RepeatedFlags()

    def add_deferred_arguments(self) -> None:
        """Import the module of a lazily loaded command and add its arguments, unless that is already done."""
        deferred, self.deferred = self.deferred, None
        if deferred is not None:
            deferred(self)

    def add_subparsers(self, **more: Any) -> Any:
        """Add subcommands, and leave UTF-8 validation of their arguments to each subcommand's parser."""
        commands = super().add_subparsers(**more)
        commands.type = str
        return commands

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse, and reject unknown arguments here instead of returning them to the parent parser."""
        self.add_deferred_arguments()
        self._words = sys.argv[1:] if args is None else [*args]
        if self.operand:
            self._words = self._flag_operand(self._words)
        try:
            parsed, unknown = super().parse_known_args(self._words, namespace)
        finally:
            self.repeated = RepeatedFlags()
        if self.texts and not any(word.startswith("-") for word in unknown):
            getattr(parsed, self.texts).extend(map(os.fsencode, unknown))
            unknown = []
        if unknown:
            flag = next((word.partition("=")[0] for word in unknown if word.startswith("--")), "")
            self.error(f"unrecognized arguments: {' '.join(unknown)}{_suggest(flag, self._option_string_actions)}")
        return parsed, unknown

    def _flag_operand(self, words: list[str]) -> list[str]:
        """Turn the first positional word into a flag, unless it is a command. After `--`, no word is a command."""
        [commands] = (each for each in self._actions if isinstance(each, argparse._SubParsersAction))
        for at, word in enumerate(words):
            flag = self._option_string_actions.get(words[at - 1]) if at else None
            if word == "--" and words[at + 1 :]:
                return [*words[:at], f"{self.operand}={words[at + 1]}", *words[at + 2 :]]
            if not word.startswith("-") and (flag is None or flag.nargs == 0):
                return words if word in commands.choices else [*words[:at], f"{self.operand}={word}", *words[at + 1 :]]
        return words

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        """Check for a repeated flag, and reject an unset variable's empty value: `--id ""` must not mean "all"."""
        is_optional_word = not action.option_strings and action.nargs in ("?", "*", argparse.PARSER)
        if not is_optional_word and not all(map(trim, arg_strings)):
            raise argparse.ArgumentError(action, "must not be empty")
        value = super()._get_values(action, arg_strings)
        self.repeated.check(self.prog.rpartition("sybline ")[2], action, value, self._words)
        if isinstance(action, argparse._SubParsersAction):
            if self.needs_command_first and len(value) < len(self._words):
                self.error(f"put the options after the command {value[0]}")
            action.choices[value[0]].repeated = self.repeated
        return value

    def error(self, message: str) -> NoReturn:
        """Print one line of usage and an error that shows no password, and exit."""
        self.color = False  # argparse would choose colours by the standard output, but this goes to standard error.
        formatter = self._get_formatter()
        formatter.add_usage(None, self._get_positional_actions(), [])
        usage = " ".join(formatter.format_help().split()).replace(self.prog, f"{self.prog} [OPTIONS]", 1)
        if self.sections:  # The long list of commands is left to --help.
            message = message.partition(" (choose from ")[0]
        text = escape_controls(redact_secrets(message, self._words))
        self.exit(2, f"{usage}  (see --help)\n{self.prog}: error: {text}\n")

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """List the commands under their headings, if the parser has `sections`."""
        if not self.sections:
            return super().format_help(formatter) if formatter else super().format_help()  # Python 3.14 takes none.
        formatter = formatter or self._get_formatter()
        formatter.add_usage(self.usage, self._actions, [])
        formatter.add_text(self.description)
        [commands] = (each for each in self._actions if isinstance(each, argparse._SubParsersAction))
        summaries = {each.dest: each for each in commands._choices_actions}
        sections = {title: [summaries[name] for name in names] for title, names in self.sections.items()}
        for title, actions in (*sections.items(), ("options", self._get_optional_actions())):
            formatter.start_section(title)
            formatter.add_arguments(actions)
            formatter.end_section()
        formatter.add_text(self.epilog)
        return formatter.format_help()


def _suggest(word: str, known: Iterable[str]) -> str:
    """Suggest a flag, which argparse does not do. The dashes would make all flags look alike."""
    by_bare_name = {each.lstrip("-"): each for each in known}
    close = get_close_matches(word.lstrip("-"), by_bare_name, n=1, cutoff=0.7) if word else []
    return f"; did you mean {by_bare_name[close[0]]}?" if close else ""
