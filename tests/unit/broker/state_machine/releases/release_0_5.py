"""What release 0.5.0 does where state version 6 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Moved
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import ranges_of
from tests.unit.broker.state_machine.releases.script import before, upgrading_to


@before("PURGE_IN_ANY_STATE")
def purge_by_id_spares_a_leased_message(log):
    log.queue("q")
    log.publish("q")
    leased = ranges_of(log.fetch(log.root, "q"))
    assert log.do(c.Purge(log.root, "q", include_leased=True, positions=leased)) == Moved(0)


@before("MONOTONIC_PERMISSIONS")
def role_that_only_denies_lets_its_user_connect(log):
    log.do(c.PutVhost(log.root, "shop", c.VhostSettings()))
    shop = log.root.in_vhost(log.machine.vhost_number("shop"))
    log.do(c.CreateRole(log.root, "denying", "{}", (c.Permission("GetMessages", (), ("secret",)),)))
    log.user("ann", "denying")
    log.do(c.AssignRole(shop, "ann", "CONSUMER"))
    assert isinstance(log.connect("first", "ann"), c.Caller)

    log.user("bob")
    log.do(c.AssignRole(shop, "bob", "CONSUMER"))
    log.do(c.UnassignRole(shop, "bob", "CONSUMER"))
    assert isinstance(log.connect("second", "bob"), c.Caller)  # Without his last role, he counts as a new user.


@before("RETENTION_GRACE")
def lowered_retention_applies_at_once(log):
    log.do(stream_declaration(log.root, "s", retention_ms=3_600_000))
    log.publish("s")
    log.do(c.ConfigureQueue(log.root, "s", 1_000, -1, 0, QueueFeatures(retention_ms=1_000)))
    log.tick(60_000)
    assert log.stats("s").retained == 0


def fill_a_stream_with_headers(log):
    log.do(stream_declaration(log.root, "s", retention_bytes=200))
    for _ in range(3):
        log.send("s", headers={"large": "x" * 200})
        log.tick(2_000)


@before("RETAINED_HEADERS")
def headers_do_not_count_toward_a_retention(log):
    fill_a_stream_with_headers(log)
    assert log.stats("s").retained == 3


@upgrading_to("RETAINED_HEADERS")
def upgrade_counts_headers_after_a_grace_period(log):
    log.do(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=10_000), max_share=50))  # Headers are measured.
    fill_a_stream_with_headers(log)
    log.do(c.RaiseVersion(6))
    log.tick()
    assert log.stats("s").retained == 3


@before("COUNTED_VHOST_FULL")
def queue_does_not_count_the_rejections_of_its_full_virtual_host(log):
    log.do(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=1)))
    log.queue("q")
    log.send("q")
    assert (log.ids("q"), log.stats("q").counters.refused) == ([], {})
