"""The kombu transport through which Celery reaches a cluster."""

from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from kombu.exceptions import ChannelError, InconsistencyError
from kombu.transport import virtual

import sybline.celery.scheme  # a failover resolves the scheme, also if `broker_transport` names this class
from sybline.addresses import CLIENT_PORT
from sybline.celery.envelope import EXPIRY_GRACE_S
from sybline.celery.transport import urls
from sybline.celery.transport.channel import SyblineChannel
from sybline.celery.transport.declarations import Declarations
from sybline.celery.transport.grpc_link import GrpcLink
from sybline.celery.transport.publishing import Publisher
from sybline.celery.transport.sharing import SharedBroker
from sybline.client import environment
from sybline.client.access import Access, Certificates, choose_login_method, load_certificates
from sybline.client.blocking import BlockingBroker
from sybline.client.environment import read_token_path
from sybline.client.errors import BrokerError, ClosedError, TokenExpiredError, UnavailableError
from sybline.util.durations import to_seconds

TIMEOUT_S: Final = 20.0  # The timeout of a call. It is long enough for a leader election.

if find_spec("celery") is not None:
    from sybline.celery import used_names
    from sybline.celery.transport.worker import patch_workers_on_init

    used_names.check("transport")
    patch_workers_on_init()
urls.patch_kombu_url_parser()


class Transport(virtual.Transport):  # type: ignore[misc]  # kombu is not checked
    """One kombu connection."""

    Channel = SyblineChannel
    can_parse_url = False  # kombu asks the class whether to leave the URL, with its password, in `hostname`
    default_port = CLIENT_PORT
    driver_type = driver_name = "sybline"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors = recoverable_connection_errors = (UnavailableError, TokenExpiredError, ClosedError, OSError)
    channel_errors = (BrokerError, ChannelError, InconsistencyError)
    recoverable_channel_errors = ()

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.can_parse_url = True  # kombu asks the instance whether to call `as_uri`
        self.declarations: Declarations
        self.publisher: Publisher
        self.shared: SharedBroker
        self.timeout_s = TIMEOUT_S
        self.link = GrpcLink()

    @property
    def broker(self) -> BlockingBroker:
        """Return the Python client behind this connection."""
        return self.shared.client

    def establish_connection(self) -> Any:
        """Log in.

        Raises:
            ConnectionError: no member can be reached.
            AuthenticationError: wrong user or password.
            ValueError: an option is invalid.
        """
        options = self.client.transport_options
        timeout_name = "timeout" if "timeout" in options else "patience_s"
        self.timeout_s = _read_positive(options, timeout_name, TIMEOUT_S, (int, float))
        self.declarations = Declarations(
            _read_positive(options, "queue_size", 0, (int,)) if "queue_size" in options else None
        )
        grace_s = (
            0
            if to_seconds(options.get("expiry_grace")) == 0
            else _read_positive(options, "expiry_grace", EXPIRY_GRACE_S, (int, float))
        )
        self.publisher = Publisher(self.declarations, expiry_grace_s=grace_s)
        tls, vhost = _load_tls(self.client.ssl), urls.vhost_of(self.client)
        access = Access(urls.addresses_of(self.client), *urls.credentials_of(self.client), tls=tls, vhost=vhost)
        access = choose_login_method(
            access, options.get("token_file") or ("" if self.client.password else read_token_path())
        )
        self.shared = SharedBroker(access, timeout_s=self.timeout_s, connect_timeout_s=self.client.connect_timeout)
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        """End all consumers and log out."""
        super().close_connection(connection)
        self.shared.close()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver one message to its consumer, or raise as `Inbox.dispatch` does."""
        self.shared.inbox.dispatch(timeout)

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        """Let the event loop of a worker deliver the messages."""
        self.shared.inbox.watch(loop)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        """Return the connection URL for logging, with the password masked unless `include_password` is set."""
        return urls.format_url(self.client, None if include_password else mask)

    def driver_version(self) -> str:
        """Return the version of the client."""
        return sybline.__version__


def _read_positive(options: dict[str, Any], name: str, default: float, types: tuple[type, ...]) -> Any:
    value: Any = options.get(name, default)
    if float in types:
        value = to_seconds(value)
    if type(value) not in types or not 0 < value < float("inf"):
        wanted = "number" if float in types else "integer"
        raise ValueError(f"broker_transport_options: {name} must be a positive {wanted}, not {value!r}")
    return value


def _load_tls(options: Any) -> Certificates | None:
    """Read the files that `broker_use_ssl` names, or else the CAs in the environment."""
    if not options:
        return environment.read_certificates() if environment.has_ca() else None
    if not isinstance(options, dict) or "ca_certs" not in options:
        raise ValueError(
            'broker_use_ssl must name the CAs that issued the members\' certificates: {"ca_certs": "FILE"}'
        )
    pair = (Path(options["certfile"]), Path(options["keyfile"])) if options.get("certfile") else None
    return load_certificates(Path(options["ca_certs"]), pair)
