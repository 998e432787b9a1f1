"""The tenant reserve and header accounting start with their state version and survive checkpoints (V-4, V-8)."""

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.replies import Done, Enqueued, Rejected
from tests.support.replicas import Replicas, batch, frame, header_set

BOTH_VERSIONS = pytest.mark.parametrize("version", [versions.SHARES - 1, versions.SHARES])


@BOTH_VERSIONS
def test_empty_vhost_can_declare_a_queue_at_the_cluster_queue_limit_from_state_version_5(
    monkeypatch: pytest.MonkeyPatch, version: int
) -> None:
    monkeypatch.setattr(limits, "QUEUES_MAX", 4)
    replicas = Replicas(version=version)
    replicas.apply(c.PutVhost(replicas.root, "shop", c.VhostSettings()))
    assert [replicas.declare(name) == Done() for name in "abcde"] == [True] * 4 + [False]
    reply = replicas.apply(c.DeclareQueue(replicas.root.in_vhost(1), "q", "q", 10, 0, False))
    assert (reply == Done()) == (version >= versions.SHARES)


def test_expired_idempotency_keys_no_longer_count_toward_the_vhosts_share_of_the_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "IDEMPOTENCY_KEYS_MAX", 10)
    replicas = Replicas()
    replicas.apply(c.PutVhost(replicas.root, "shop", c.VhostSettings(), max_share=10))
    shop = replicas.root.in_vhost(1)
    replicas.apply(c.DeclareQueue(shop, "q", "q", 10, 0, False))
    for keys in (("a/7:", "b", "a/7:"), ("b", "c", "b")):
        replies = [type(replicas.apply(batch(shop, ("q", b"1"), key=key))) for key in keys]
        assert replies == [Enqueued, Rejected, Enqueued]
        replicas.tick(limits.IDEMPOTENCY_WINDOW_MS)


@BOTH_VERSIONS
def test_header_bytes_count_toward_the_quota_until_the_ack(version: int) -> None:
    replicas, headers = Replicas(version=version), header_set({"note": "x" * 2_000})
    root, each_bytes = replicas.root, 1 + len(headers) * (version >= versions.COUNTED_HEADERS)
    replicas.apply(c.PutVhost(root, "", c.VhostSettings(max_bytes=10_000)))
    replicas.declare("q")
    for _ in range(2):
        delay = (c.DeliveryOptions(delay_ms=100),)
        replicas.apply(frame(root, ("q", b"1"), headers=shared_headers(headers), delivery_options=delay))
    replicas.tick(100)
    for left in (2, 1):
        assert replicas.machine.vhost(0).usage().body_bytes == left * each_bytes
        replicas.settle(root, "q", replicas.fetch(root, "q", 1))
    assert replicas.machine.vhost(0).usage().body_bytes == 0


def test_queues_of_all_deleted_virtual_hosts_are_removed_in_the_background() -> None:
    replicas = Replicas()
    for name in ("east", "west"):
        replicas.apply(c.PutVhost(replicas.root, name, c.VhostSettings()))
        caller = replicas.root.in_vhost(replicas.machine.vhost_number(name))
        replicas.apply(c.DeclareQueue(caller, "q", "q", 10, -1, dead_letter=False))
        replicas.apply(c.DeleteVhost(replicas.root, name))
    assert replicas.machine.queue_count() == 2
    for _ in range(4):
        replicas.apply(c.Tick())
    assert replicas.machine.queue_count() == 0
    assert replicas.machine.next_due_ms() > replicas.now_ms
