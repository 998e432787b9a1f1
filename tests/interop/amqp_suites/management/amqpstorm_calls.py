"""The calls of amqpstorm's management client. It runs in the suites' environment, with the API's URL."""

import sys

from amqpstorm.management import ApiError, ManagementApi


def main() -> None:
    api = ManagementApi(sys.argv[1], "guest", "guest")
    assert api.aliveness_test("/") == {"status": "ok"}
    assert api.whoami()["name"] == "guest"
    assert api.cluster_name()["name"] == api.overview()["cluster_name"]
    assert api.node(api.overview()["node"])["running"]
    assert all(node["running"] for node in api.nodes())
    assert [each["name"] for each in api.virtual_host.list()] == [api.virtual_host.get("/")["name"]]
    assert api.queue.get("orders")["messages_ready"] == 5
    assert api.queue.declare("orders", passive=True)["name"] == "orders"
    assert len(api.queue.list(page_size=2)) == len(api.queue.list(show_all=True)) == 6
    assert [each["name"] for each in api.queue.list(name="^orders", use_regex=True)] == ["orders", "orders.retry"]
    assert {each["source"] for each in api.queue.bindings("orders")} == {"", "events"}
    assert api.exchange.get("events")["type"] == "topic"
    assert {"", "amq.topic", "events"} <= {each["name"] for each in api.exchange.list(page_size=3)}
    assert len(api.exchange.bindings("events")) == 4
    (connection,) = api.connection.list()
    assert api.connection.get(connection["name"])["user"] == "guest"
    assert api.user.get("guest")["tags"] == ["administrator"]
    assert "guest" in [each["name"] for each in api.user.list()]
    try:
        api.queue.get("none")
    except ApiError as error:
        status = error.error_code
    assert status == 404
    provision(api)


def provision(api: ManagementApi) -> None:
    vhost = {"virtual_host": "storm"}
    api.virtual_host.create("storm")
    api.user.create("storm", "secret", tags="management")
    api.user.set_permission("storm", "storm", configure_regex="^$")
    assert api.user.get_permission("storm", "storm")["configure"] == "^$"
    assert [each["vhost"] for each in api.user.get_permissions("storm")] == ["storm"]
    api.exchange.declare("logs", "fanout", durable=True, **vhost)
    api.queue.declare("all", durable=True, **vhost)
    api.queue.bind("all", "logs", "key", **vhost)
    for body in ("first", "second"):
        assert api.basic.publish(body, "any", "logs", **vhost) == {"routed": True}
    assert [each.body for each in api.basic.get("all", **vhost)] == ["first"]
    api.queue.purge("all", **vhost)
    assert api.basic.get("all", **vhost) == []
    api.queue.unbind("all", "logs", "key", **vhost)
    assert api.basic.publish("lost", "any", "logs", **vhost) == {"routed": False}
    api.queue.delete("all", **vhost)
    api.exchange.delete("logs", **vhost)
    api.user.delete_permission("storm", "storm")
    api.user.delete("storm")
    api.virtual_host.delete("storm")


if __name__ == "__main__":
    main()
