"""The report of an import: what carries over from RabbitMQ, and what does not."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from sybline.definitions.rabbitmq.conversion import Conversion
from sybline.definitions.rabbitmq.export import RabbitExport
from sybline.definitions.rabbitmq.management import QueuesAndConnections
from sybline.definitions.rabbitmq.omissions import Omission, describe_omissions
from sybline.definitions.rabbitmq.risks import ADVICE, Risk, describe_risks, find_risks

_AMQP: Final = ("AMQP 0-9-1", "AMQP 0-9")
_INTERNAL: Final = "Direct"  # The connections of shovels and federation, which are listed by their parameters.


@dataclass(frozen=True, slots=True)
class ImportReport:
    """The report of the objects that an import covers, including those that already exist."""

    counts: dict[str, int]
    queues: list[dict[str, Any]]  # `vhost`, `name`, and `messages`, which is None if it is unknown
    omissions: list[Omission]
    risks: list[Risk]

    def as_data(self) -> dict[str, Any]:
        """Return the report as a dict, for JSON and YAML output."""
        omissions = [{"item": each.item, "partial": each.is_partial, "reason": each.reason} for each in self.omissions]
        risks = [each._asdict() | {"reason": ADVICE[each.risk]} for each in self.risks]
        return {"counts": self.counts, "queues": self.queues, "omissions": omissions, "risks": risks}

    def describe(self) -> str:
        """Return the report as text."""
        lines = ["Carries over:", *(f"  {what}: {count:,}" for what, count in self.counts.items())]
        streams = {(each.vhost, each.queue) for each in self.risks if each.risk == "stream"}
        moved = (each for each in self.queues if (each["vhost"], each["name"]) not in streams)
        backlog = [each["messages"] for each in moved if each["messages"]]
        messages = f"Messages are not imported. To move: {sum(backlog):,}, in {len(backlog):,} of the queues."
        parts = (
            "\n".join(lines),
            describe_omissions(self.omissions),
            describe_risks(self.risks),
            messages if backlog else "",
        )
        return "\n\n".join(filter(None, parts))


def build_import_report(
    export: RabbitExport, converted: Conversion, traffic: QueuesAndConnections | None
) -> ImportReport:
    """Build the import report. `traffic` has the queues and connections of a live RabbitMQ, or is None for a file."""
    wanted = converted.wanted
    messages = {(each.vhost, each.name): each.messages for each in traffic.queues} if traffic else {}
    queues = [
        {"vhost": vhost, "name": name, "messages": messages.get((vhost, name))}
        for vhost, names in converted.queues.items()
        for name in names
    ]
    counts = {"vhosts": len(converted.queues), "queues": len(queues), **converted.counts, "users": len(wanted.users)}
    omissions = [*converted.omissions, *(_list_traffic_omissions(converted, traffic) if traffic else ())]
    risks = [risk for vhost in export.vhosts for risk in find_risks(vhost, traffic.queues if traffic else ())]
    return ImportReport(counts, queues, omissions, risks)


def _list_traffic_omissions(converted: Conversion, traffic: QueuesAndConnections) -> Iterator[Omission]:
    imported = {vhost: {*names} for vhost, names in converted.queues.items()}
    for queue in traffic.queues:
        if queue.messages and queue.vhost in imported and queue.name not in imported[queue.vhost]:
            item = f"vhost {queue.vhost}: messages of queue {queue.name} ({queue.messages:,})"
            yield Omission(item, "their queue is not imported; let its consumers drain it on RabbitMQ")
    for exchange in traffic.delayed_exchanges:
        if exchange.vhost in imported and (reason := exchange.explain_held_messages()):
            yield Omission(f"vhost {exchange.vhost}: messages of exchange {exchange.name}", reason)
    connections = Counter(
        (each.vhost, each.user, each.protocol) for each in traffic.connections if each.vhost in imported
    )
    for (vhost, user, protocol), count in connections.items():
        if protocol and protocol not in _AMQP and not protocol.startswith(_INTERNAL):
            item = f"vhost {vhost}: {protocol} connections of user {user} ({count:,})"
            yield Omission(item, "of RabbitMQ's protocols, Sybline has only AMQP 0-9-1; change these programs")
