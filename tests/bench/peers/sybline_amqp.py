"""Sybline's AMQP listener, with the clients that RabbitMQ gets."""

from pathlib import Path

from tests.bench.peers.amqp_clients import AmqpClients
from tests.bench.peers.sybline import SyblineMembers
from tests.bench.peers.table import Kind


class SyblineAmqp(SyblineMembers, AmqpClients):
    """Three members of this tree, with their default settings and the AMQP listener."""

    title = "Sybline, AMQP"
    kind: Kind = "amqp"

    def __init__(self, python: Path) -> None:
        super().__init__(python, amqp=True)

    def url(self) -> str:
        assert self._cluster is not None
        return f"{self._cluster.amqp_url(self._leader_id)}/"
