"""The parser of `sybline exchanges …`."""

from typing import Any, Final

from sybline.cli.arguments import add_group, one_of
from sybline.cli.runner import add_action, add_confirmation
from sybline.exchange_kinds import KINDS

_MODULE: Final = "sybline.cli.commands.exchange_commands"
_EXAMPLES: Final = """\
examples:
  sybline exchanges create events --kind topic
  sybline exchanges bind events 'orders.*.eu' --queue eu-orders
  sybline exchanges bind events '#' --to-exchange archive
  sybline exchanges bindings --queue eu-orders
  sybline exchanges trace events orders.created.eu

In a topic pattern, `*` matches one word and `#` any number of words. More: docs/routing.md
"""


def add_to(commands: Any) -> None:
    """Add the `exchanges` commands to the parser."""
    actions = add_group(commands, "exchanges", "inspect and manage exchanges and their bindings", _EXAMPLES)
    parser = add_action(actions, _MODULE, "list", "list the exchanges that you may see")
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="list only names with this prefix")
    _add_exchange(actions, "show", "show an exchange and its bindings")
    parser = _add_exchange(actions, "create", "create an exchange; succeeds if it exists with the same options")
    parser.add_argument("--kind", required=True, **one_of(KINDS), help="how routing keys are matched")
    _add_alternate(parser)
    parser = _add_exchange(actions, "update", "change or remove the alternate of an exchange")
    choice = parser.add_mutually_exclusive_group(required=True)
    _add_alternate(choice)
    choice.add_argument("--no-alternate", action="store_true", help="remove the alternate exchange")
    parser = _add_exchange(actions, "delete", "delete an exchange with its bindings; queues and messages stay")
    add_confirmation(parser, "Delete exchange {name} with its bindings?")
    parser = add_action(actions, _MODULE, "bindings", "list the bindings that you may see", may_watch=True)
    parser.add_argument("name", nargs="?", default="", metavar="EXCHANGE", help="list only those of this exchange")
    parser.add_argument("--queue", default="", help="list only those of this queue")
    for name, text in (("bind", "bind a queue or an exchange to an exchange"), ("unbind", "remove a binding")):
        parser = _add_exchange(actions, name, text)
        parser.add_argument(
            "routing_key", nargs="?", default="", metavar="KEY", help="routing key or pattern; fanout needs none"
        )
        destination = parser.add_mutually_exclusive_group(required=True)
        destination.add_argument("--queue", help="the queue that gets the messages")
        destination.add_argument("--to-exchange", metavar="EXCHANGE", help="the exchange that gets the messages")
    parser = add_action(actions, _MODULE, "trace", "show where a message would go, without publishing it")
    parser.add_argument("name", metavar="EXCHANGE", help="'' is the default exchange, and amq.default that of AMQP")
    parser.add_argument("routing_key", nargs="?", default="", metavar="KEY", help="the routing key of the message")


def _add_alternate(parser: Any) -> None:
    parser.add_argument("--alternate", metavar="EXCHANGE", help="the exchange for messages that match no binding")


def _add_exchange(actions: Any, name: str, text: str) -> Any:
    parser = add_action(actions, _MODULE, name, text)
    parser.add_argument("name", metavar="EXCHANGE")
    return parser
