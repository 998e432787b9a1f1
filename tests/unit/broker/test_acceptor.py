"""A listener for every address of the machine accepts IPv4 and IPv6."""

import socket

import pytest

from sybline.util.acceptor import listen
from tests.support.ports import has_ipv6


def answers(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), timeout=60).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize(
    ("host", "families"),
    [("0.0.0.0", {"127.0.0.1", "::1"}), ("::", {"127.0.0.1", "::1"}), ("127.0.0.1", {"127.0.0.1"}), ("::1", {"::1"})],
)
def test_wildcard_address_listens_on_ipv4_and_ipv6(host: str, families: set[str]) -> None:
    with listen(host, 0, purpose="members") as listener:
        port = listener.getsockname()[1]
        assert {each for each in ("127.0.0.1", "::1") if answers(each, port)} == families


def test_wildcard_address_falls_back_to_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: False)
    with listen("0.0.0.0", 0, purpose="members") as listener:
        assert listener.family == socket.AF_INET
        assert answers("127.0.0.1", listener.getsockname()[1])


def test_port_in_use_error_names_the_listener_host_and_port() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match=f"cannot listen for members on 127.0.0.1 port {port}: A"):
            listen("127.0.0.1", port, purpose="members")


def test_accepted_sockets_disable_nagle() -> None:
    with listen("127.0.0.1", 0, purpose="members") as listener:
        listener.setblocking(True)
        with socket.create_connection(listener.getsockname(), timeout=60), listener.accept()[0] as accepted:
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
