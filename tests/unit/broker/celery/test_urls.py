"""How kombu reads `sybline://` URLs, and that the password ends up nowhere but in its own field."""

import pickle
import subprocess
import sys
import traceback

import pytest
from kombu import Connection
from kombu.utils.url import maybe_sanitize_url
from sybline.celery.transport.urls import addresses_of, credentials_of, vhost_of

from tests.support.waiting import HANG_S

LOGIN = "sybline://shop:hunter2%2F@"


@pytest.mark.parametrize(
    ("hosts", "hostname", "port", "addresses"),
    [
        ("a", "a", 2221, ("a:2221",)),
        ("a:1", "a", 1, ("a:1",)),
        ("[::1]:1", "::1", 1, ("[::1]:1",)),
        ("[::1]:1,[::2],b", "[::1]:1,[::2]:2221,b:2221", None, ("[::1]:1", "[::2]:2221", "b:2221")),
    ],
)
def test_password_appears_only_in_the_password_field(
    hosts: str, hostname: str, port: int, addresses: tuple[str, ...]
) -> None:
    first = Connection(LOGIN + hosts)
    assert (first.hostname, first.port) == (hostname, port)
    failed_over = Connection(f"{LOGIN}other:9;{LOGIN}{hosts}")
    failed_over.maybe_switch_next()
    by_class = Connection(LOGIN + hosts, transport="sybline.celery.transport:Transport")
    for connection in (first, first.clone(), pickle.loads(pickle.dumps(first)), failed_over, by_class):
        assert (addresses_of(connection), credentials_of(connection)) == (addresses, ("shop", "hunter2/"))
        assert connection.as_uri() == f"sybline://shop:**@{','.join(addresses)}"
        assert connection.as_uri(include_password=True) == LOGIN + ",".join(addresses)
        info = connection.info()
        del info["password"]  # as `inspect stats` does
        info["alternates"] = list(map(maybe_sanitize_url, info["alternates"]))
        assert "hunter2" not in f"{info} {connection!r} {connection.host}"


@pytest.mark.parametrize("password", ["hunter#2", "hunter/2", "hunter?2", "hunter;2"])
def test_a_password_that_is_not_escaped_is_rejected_without_showing_it(password: str) -> None:
    with pytest.raises(ValueError, match="broker_url must be like sybline://USER:PASSWORD@HOST") as error:
        Connection(f"sybline://shop:{password}@broker")
    assert "hunter" not in "".join(traceback.format_exception(error.value))


@pytest.mark.parametrize(
    ("path", "vhost"), [("", ""), ("/", ""), ("//", ""), ("/shop", "shop"), ("/%2F", "/"), ("/50%25%2F1", "50%/1")]
)
def test_the_path_names_the_virtual_host_even_after_a_failover(path: str, vhost: str) -> None:
    first = Connection(f"{LOGIN}a{path}")
    failed_over = Connection(f"{LOGIN}other/elsewhere;{LOGIN}a{path}")
    failed_over.maybe_switch_next()
    for connection in (first, first.clone(), pickle.loads(pickle.dumps(first)), failed_over):
        assert vhost_of(connection) == vhost
        assert connection.as_uri() == f"sybline://shop:**@a:2221{path if vhost else ''}"


def test_sybline_scheme_does_not_affect_parsing_of_amqp_urls() -> None:
    Connection(f"{LOGIN}a")
    assert Connection("amqp://guest@rabbit:1/shop").virtual_host == "shop"


@pytest.mark.slow
def test_kombu_scheme_is_registered_automatically_and_lazily() -> None:
    program = """
import sys
assert not {"kombu", "sybline"} & set(sys.modules)
from kombu import Connection
print(Connection("sybline://a").transport.driver_type)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=HANG_S) == "sybline\n"


@pytest.mark.slow
def test_fork_hook_with_a_thread_pool_works_although_the_transport_is_loaded_after_it() -> None:
    """OpenTelemetry's TracerProvider has such a hook."""
    program = """
import concurrent.futures, os, signal
from celery import Celery

def in_child():
    signal.alarm(30)
    concurrent.futures.ThreadPoolExecutor().submit(int).result()

os.register_at_fork(after_in_child=in_child)
Celery(broker="sybline://a").connection().transport
concurrent.futures.ThreadPoolExecutor  # Connecting loads it.
if not os.fork():
    os._exit(0)
print(os.wait()[1])
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=HANG_S) == "0\n"
