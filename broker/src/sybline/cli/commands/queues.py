"""The parser of `sybline queues …`."""

from typing import Any, Final

from sybline.cli.arguments import add_group, whole_number
from sybline.cli.commands.option_flags import add_option_flags
from sybline.cli.runner import add_action, add_confirmation
from sybline.queue_options import FIELDS, LIMITS

_MODULE: Final = "sybline.cli.commands.queue_commands"
_EXAMPLES: Final = """\
examples:
  sybline queues list --watch                              list all queues every 2 seconds
  sybline queues create orders --max-attempts 5 --dead-letters
  sybline queues update orders --message-ttl 1h --retry-delay 5s
  sybline queues peek orders-dlq                           show dead letters and their reasons
  sybline queues redrive orders                            move dead letters back to orders
  sybline queues allow orders --publish shop --consume role:workers

Exit status: 0 on success, 1 if the request was rejected or failed, 2 for invalid arguments.
"""


def add_to(commands: Any) -> None:
    """Add the `queues` commands to the parser."""
    actions = add_group(commands, "queues", "inspect and manage queues and their messages", _EXAMPLES)
    parser = add_action(actions, _MODULE, "list", "list the queues that you may see")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="list only names with this prefix")
    _add_queue(actions, "show", "show the options, counters and consumers of a queue", may_watch=True)
    parser = _add_queue(actions, "create", "create a queue; succeeds if it exists with the same options")
    parser.add_argument(
        "--routing-key",
        action="append",
        default=[],
        metavar="KEY",
        help="routing key to bind; repeatable (default: the name of the queue)",
    )
    parser.add_argument(
        "--dead-letters",
        action="store_true",
        help="also create the dead-letter queue NAME-dlq, for messages that are rejected or reach --max-attempts",
    )
    add_option_flags(parser, FIELDS, is_change=False)
    parser = _add_queue(actions, "update", "change options of a queue; its messages and other options are kept")
    add_option_flags(parser, [each for each in FIELDS if not each.is_fixed], is_change=True)
    parser = _add_queue(actions, "set-limits", "like update, for the limits only")
    add_option_flags(parser, LIMITS, is_change=True)
    parser = _add_queue(actions, "delete", "delete a queue with all its messages")
    add_confirmation(parser, "Delete queue {name} with all its messages?")
    for name, text in (("bind", "bind a queue to a routing key"), ("unbind", "remove a binding")):
        _add_queue(actions, name, text).add_argument("routing_key", metavar="KEY")
    _add_messages(actions)
    _add_access(actions)


def _add_messages(actions: Any) -> None:
    parser = _add_queue(actions, "peek", "show messages without consuming them")
    parser.add_argument(
        "--count", type=whole_number(1, 1_000), default=20, help="number of messages to show (default: %(default)s)"
    )
    parser.add_argument(
        "--after", type=whole_number(0), default=0, help="continue at this position, which the previous page printed"
    )
    parser.add_argument(
        "--session",
        default="",
        metavar="ID",
        help="show only the unacked messages of this session; see `sybline sessions list`",
    )
    parser = _add_queue(actions, "purge", "delete the messages of a queue")
    parser.add_argument(
        "--id",
        action="append",
        type=whole_number(1),
        default=[],
        help="only the message with this ID, as shown by peek; repeatable",
    )
    parser.add_argument("--leased", action="store_true", help="also delete unacked messages")
    add_confirmation(parser, "Delete messages of queue {name}?")
    parser = _add_queue(actions, "redrive", "move dead letters back to their source queue")
    parser.add_argument(
        "--id",
        action="append",
        type=whole_number(1),
        default=[],
        help="only the message with this ID, as shown by peek; repeatable",
    )
    parser.add_argument(
        "--count", type=whole_number(1), default=0, help="maximum number of messages to move, oldest first"
    )
    parser.add_argument("--reason", default="", help="only dead letters with this reason")
    parser.add_argument("--to", default="", metavar="QUEUE", help="move them to this queue instead")


def _add_access(actions: Any) -> None:
    parser = _add_queue(actions, "allow", "restrict publishing or consuming to the listed users")
    _add_users(parser, "user to allow to")
    parser.add_argument(
        "--anyone", action="store_true", help="clear the access lists first, so that roles alone decide"
    )
    _add_users(
        _add_queue(actions, "disallow", "remove users from the access lists of a queue"), "user who may no longer"
    )


def _add_users(parser: Any, text: str) -> None:
    for name in ("publish", "consume"):
        parser.add_argument(
            f"--{name}", action="append", default=[], metavar="USER", help=f"{text} {name}; role:NAME for a whole role"
        )


def _add_queue(actions: Any, name: str, text: str, *, may_watch: bool = False) -> Any:
    parser = add_action(actions, _MODULE, name, text, may_watch=may_watch)
    parser.add_argument("name", metavar="QUEUE")
    return parser
