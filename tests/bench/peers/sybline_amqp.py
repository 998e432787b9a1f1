"""Sybline's AMQP listener, with the clients that RabbitMQ gets."""

from pathlib import Path
from urllib.parse import urlencode

from tests.bench.peers.amqp_clients import AmqpClients
from tests.bench.peers.sybline import SyblineMembers
from tests.bench.peers.table import Kind


class SyblineAmqp(SyblineMembers, AmqpClients):
    """Three members of this tree or of a commit, with their default settings and the AMQP listener."""

    kind: Kind = "amqp"

    def __init__(self, python: Path, commit: str | None = None) -> None:
        super().__init__(python, commit, amqp=True)
        self.title = f"Sybline {commit}, AMQP" if commit else "Sybline, AMQP"

    def url(self) -> str:
        assert self._cluster is not None
        query = f"?{urlencode({'cafile': self._tls.ca})}" if self._tls else ""
        return f"{self._cluster.amqp_url(self._leader_id)}/{query}"
