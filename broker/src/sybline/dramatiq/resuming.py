"""The connection on which a dramatiq worker resumes its messages (ADR-0071)."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from dramatiq.errors import ConnectionClosed
from pika import BlockingConnection, exceptions
from pika.adapters.utils.connection_workflow import AMQPConnectorException

from sybline.amqp_codec import extensions
from sybline.client.amqp_workers.leases import LeaseChannel, Verdict, WorkerLeases
from sybline.client.amqp_workers.resuming import RefusedError
from sybline.dramatiq.cancelling import watch_cancels
from sybline.dramatiq.connections import abandon, connect, watch_of

_FORCED: Final = "(320)"  # In the text of a failed login, where pika reports no code.


def open_lease_channel(connection: Any) -> LeaseChannel:
    """Return the record for the channel of a worker's connection."""
    inner = connection._impl
    watch_of(connection).keeps_socket = True
    return LeaseChannel(inner.params.client_properties, inner._transport._sock.fileno())


@contextmanager
def translating_errors() -> Iterator[None]:
    """Raise RefusedError or ConnectionError for the errors of pika."""
    try:
        yield
    except (exceptions.ProbableAuthenticationError, exceptions.ProbableAccessDeniedError) as error:
        raise (ConnectionError if _FORCED in str(error) else RefusedError)(repr(error)) from error
    except exceptions.AMQPChannelError as error:
        raise RefusedError(repr(error)) from error
    except (exceptions.AMQPError, AMQPConnectorException, ConnectionClosed) as error:
        raise ConnectionError(repr(error)) from error


class PikaResumingConnection:
    """The `ResumingConnection` of pika."""

    def __init__(self, members: Sequence[Any], leases: WorkerLeases) -> None:
        with translating_errors():
            self._connection = connect(members, BlockingConnection)
            self._watch = watch_of(self._connection)
            self._channel = self._connection.channel()
            watch_cancels(self._channel, leases)
        self.channel = open_lease_channel(self._connection)
        self.capabilities = self._connection._impl.server_capabilities

    @translating_errors()
    def declare(self, queue: str, arguments: dict[str, Any]) -> int:
        reply = self._channel.queue_declare(queue, passive=True, arguments=arguments)
        self._watch.on_response()
        return int(reply.method.message_count)

    @translating_errors()
    def get(self, queue: str) -> tuple[int, str] | None:
        method, properties, _ = self._channel.basic_get(queue)
        self._watch.on_response()
        return None if method is None else (method.delivery_tag, properties.headers[extensions.RECEIPT_HEADER])

    @translating_errors()
    def settle(self, tag: int, verdict: Verdict) -> None:
        if verdict == "ack":
            self._channel.basic_ack(tag)
        else:
            self._channel.basic_nack(tag, requeue=verdict == "requeue")

    @translating_errors()
    def close(self) -> None:
        self._connection.close()

    def abandon(self) -> None:
        abandon(self._connection)
