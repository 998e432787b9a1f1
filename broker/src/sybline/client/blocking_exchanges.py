"""The methods of the blocking broker that manage exchanges and bindings. `exchanges.py` documents their parameters."""

from abc import ABC, abstractmethod

from sybline.client.exchanges import Binding, BindingArguments, ExchangeInfo, ExchangeMethods
from sybline.client.loop_thread import LoopThread
from sybline.exchange_kinds import ExchangeKind


class BlockingExchangeMethods(ABC):
    """A part of `BlockingBroker`."""

    @property
    @abstractmethod
    def _loop(self) -> LoopThread: ...

    @property
    @abstractmethod
    def _here(self) -> ExchangeMethods: ...

    def create_exchange(
        self,
        name: str,
        kind: ExchangeKind,
        *,
        alternate: str = "",
        hash_header: str = "",
        hash_property: str = "",
        timeout: float | None = None,
    ) -> None:
        """Create an exchange unless it exists with this kind and alternate."""
        self._loop.run(
            self._here.create_exchange,
            name,
            kind,
            alternate=alternate,
            hash_header=hash_header,
            hash_property=hash_property,
            timeout=timeout,
        )

    def delete_exchange(self, name: str, *, timeout: float | None = None) -> None:
        """Delete an exchange and its bindings. It is not an error if the exchange does not exist."""
        self._loop.run(self._here.delete_exchange, name, timeout=timeout)

    def exchange_info(self, name: str, *, timeout: float | None = None) -> ExchangeInfo:
        """Return the kind, the alternate and the flags of an exchange."""
        return self._loop.run(self._here.exchange_info, name, timeout=timeout)

    def bindings(self, *, exchange: str = "", queue: str = "", timeout: float | None = None) -> list[Binding]:
        """Return the bindings to named exchanges that the user may see."""
        return self._loop.run(self._here.bindings, exchange=exchange, queue=queue, timeout=timeout)

    def bind(
        self,
        queue: str,
        key: str = "",
        *,
        exchange: str = "",
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Bind a queue to a routing key."""
        self._loop.run(self._here.bind, queue, key, exchange=exchange, arguments=arguments, timeout=timeout)

    def unbind(
        self,
        queue: str,
        key: str = "",
        *,
        exchange: str = "",
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a binding. The last binding of a queue to the default exchange cannot be removed."""
        self._loop.run(self._here.unbind, queue, key, exchange=exchange, arguments=arguments, timeout=timeout)

    def bind_exchange(
        self,
        destination: str,
        key: str = "",
        *,
        exchange: str,
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Bind an exchange to another one, so that it routes the matching messages further."""
        self._loop.run(
            self._here.bind_exchange, destination, key, exchange=exchange, arguments=arguments, timeout=timeout
        )

    def unbind_exchange(
        self,
        destination: str,
        key: str = "",
        *,
        exchange: str,
        arguments: BindingArguments | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a binding between two exchanges."""
        self._loop.run(
            self._here.unbind_exchange, destination, key, exchange=exchange, arguments=arguments, timeout=timeout
        )
