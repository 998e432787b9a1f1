"""`sybline queues …`: what is in queues, and their limits, keys, access lists and dead letters."""

from typing import Any, Final

from sybline.cli.admin_command import add_action, ask_first
from sybline.cli.argument_values import whole_number
from sybline.cli.parsers import add_group
from sybline.queue_options import FIELDS

_MODULE: Final = "sybline.cli.commands.queue_commands"
_EXAMPLES: Final = """\
examples:
  sybline queues list --watch                              all queues, every 2 seconds
  sybline queues create orders --max-attempts 5 --dead-letters
  sybline queues peek orders-dlq                           dead letters, with the reason of each
  sybline queues redrive orders                            dead letters of orders go back to it
  sybline queues allow orders --publish shop --consume role:workers

Exit status 0: done; 1: refused or failed; 2: wrong arguments.
"""


def add_to(commands: Any) -> None:
    """Add the commands to the parser's."""
    actions = add_group(commands, "queues", "look at and manage queues and their messages", _EXAMPLES)
    parser = add_action(actions, _MODULE, "list", "show all queues that you may see")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="show only names that begin so")
    _add_queue(actions, "show", "show one queue with its limits and totals", may_watch=True)
    parser = _add_queue(actions, "create", "create a queue; the same again is no error")
    parser.add_argument(
        "--routing-key",
        action="append",
        default=[],
        metavar="KEY",
        help="that leads to it; may be repeated (default: its name)",
    )
    parser.add_argument(
        "--dead-letters",
        action="store_true",
        help="also create the dead-letter queue NAME-dlq, for messages that are rejected or reach --max-attempts",
    )
    _add_limits(parser, default="the setting {setting}")
    parser = _add_queue(actions, "set-limits", "change limits of a queue; its messages stay")
    _add_limits(parser, default="unchanged")
    parser = _add_queue(actions, "delete", "delete a queue with all its messages")
    ask_first(parser, "Delete queue {name} with all its messages?")
    for name, text in (("bind", "let a queue receive another routing key"), ("unbind", "undo bind")):
        _add_queue(actions, name, text).add_argument("routing_key", metavar="KEY")
    _add_messages(actions)
    _add_access(actions)


def _add_messages(actions: Any) -> None:
    parser = _add_queue(actions, "peek", "show messages and leave them in the queue")
    parser.add_argument("--count", type=whole_number(1, 1_000), default=20, help="(default: %(default)s)")
    parser.add_argument("--after", type=whole_number(0), default=0, help="go on where the last page ended")
    parser.add_argument(
        "--session",
        default="",
        metavar="ID",
        help="only what it works on; as `sybline sessions list` shows it",
    )
    parser = _add_queue(actions, "purge", "delete the messages of a queue")
    parser.add_argument(
        "--id", action="append", type=whole_number(1), default=[], help="only this one; as peek shows it"
    )
    parser.add_argument("--leased", action="store_true", help="also messages that consumers work on")
    ask_first(parser, "Delete messages of queue {name}?")
    parser = _add_queue(actions, "redrive", "move dead letters back to where they came from")
    parser.add_argument(
        "--id", action="append", type=whole_number(1), default=[], help="only this one; as peek shows it"
    )
    parser.add_argument("--count", type=whole_number(1), default=0, help="only so many, the oldest first")
    parser.add_argument("--reason", default="", help="only dead letters with this reason")
    parser.add_argument("--to", default="", metavar="QUEUE", help="to this queue instead")


def _add_access(actions: Any) -> None:
    parser = _add_queue(actions, "allow", "let only the users named publish to a queue, or consume it")
    _add_users(parser, "add to those who may")
    parser.add_argument("--anyone", action="store_true", help="forget the lists first: roles alone decide")
    _add_users(_add_queue(actions, "disallow", "take users off the lists of allow"), "no longer may")


def _add_users(parser: Any, text: str) -> None:
    for name in ("publish", "consume"):
        parser.add_argument(
            f"--{name}", action="append", default=[], metavar="USER", help=f"{text} {name}; role:NAME for a whole role"
        )


def _add_limits(parser: Any, *, default: str) -> None:
    """Add a flag for each queue option. `default` is the help text for a flag that is left out."""
    for each in FIELDS:
        parser.add_argument(
            *each.flags,
            dest=each.name,
            type=whole_number(each.minimum, each.maximum),
            metavar="N",
            help=f"{each.help} (default: {default.format(setting=each.setting)})",
        )


def _add_queue(actions: Any, name: str, text: str, *, may_watch: bool = False) -> Any:
    parser = add_action(actions, _MODULE, name, text, may_watch=may_watch)
    parser.add_argument("name", metavar="QUEUE")
    return parser
