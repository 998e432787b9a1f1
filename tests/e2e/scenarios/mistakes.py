"""Typos, a promotion by hand and a deletion in the wrong order leave what works in place."""

from sybline.client.broker import Broker
from sybline.v1 import accounts_pb2, vhosts_pb2
from tests.e2e.declared import Team, administrator, can_log_in
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario

VHOST = "typos"  # Also the name of each resource.


def make_mistakes(life: Life) -> None:
    """Make them in a virtual host, and check that its user's messages still arrive."""
    team, kube = Team(life, life.kube), life.kube
    specs = {
        "SyblineBinding": {"source": "amq.headers", "destination": VHOST, "arguments": {"x-match": "all"}},
        "SyblinePolicy": {"pattern": ".*", "definition": {"max-length": 7}},
        "SyblineQueue": {"deadLetterExchange": "typo"},
        "SyblineUser": {"publish": ["*"], "consume": ["*"]},
    }
    items = [team.build(kind, VHOST, vhost=VHOST, **spec) for kind, spec in specs.items()]
    kube.apply(
        {"apiVersion": "v1", "kind": "List", "items": [*items, team.build("SyblineVhost", VHOST, onDelete="Delete")]}
    )
    resources = [f"{kind}/{VHOST}" for kind in specs]
    team.wait_ready(*resources)
    assert "typo does not exist" in team.status(f"sybq/{VHOST}")["warnings"][0]
    access = team.access(VHOST)
    promotion = accounts_pb2.AssignRoleRequest(username=access.user, role="ROOT")
    with administrator(life) as admin:
        admin.call("Accounts.AssignRole", promotion)
        kube.patch("sybu", VHOST, {"spec": {"publish": [], "passwordFrom": {"name": "typo"}}})
        kube.patch("sybbind", VHOST, {"spec": {"arguments": {"x-match": "ALL"}}})
        kube.patch("sybp", VHOST, {"spec": {"definition": {"max-length": "7"}}})
        kube.kubectl("wait", "--for=condition=Stalled", "--timeout=110s", *resources[:2])
        kube.kubectl("delete", "sybv", VHOST)
        team.wait_warning("VhostInUse")  # By now, the operator has also decided about the previous binding.
        assert "ROOT" not in admin.user(access.user).roles
        team.wait_warning("DriftRepaired")
        with Broker(access).blocking() as broker, broker.consume(VHOST) as consumer:
            broker.publish("any", b"precious", exchange="amq.headers", mandatory=True)
            consumer.receive(SETTLED_S).ack()
        admin.call("Accounts.AssignRole", promotion)
        kube.kubectl("delete", *reversed(resources))
        request = vhosts_pb2.ListVhostsRequest()
        wait_for(
            "the user and the virtual host are deleted",
            lambda: not admin.user(access.user) and len(admin.call("Vhosts.ListVhosts", request).vhosts) == 1,
            deadline_s=SETTLED_S,
        )
    assert not can_log_in(access)


SCENARIOS = (Scenario("mistakes in resources", make_mistakes, unnoticed=True),)
