"""A RabbitMQ client that has only the Secret of its SyblineUser, and reaches the members through their Service."""

import ssl
from typing import Final

import pika
import pika.exceptions

from sybline.addresses import host_and_port
from tests.e2e.declared import Team, administrator
from tests.e2e.kube import Failed, Json, wait_for
from tests.e2e.life import SETTLED_S, Life

NAME: Final = "rabbit"  # of the queue, the user and its Secret
CALL_S: Final = 30.0


def declare_amqp_user(life: Life) -> None:
    """Create a queue and a user, and wait until both are ready."""
    team = Team(life, life.kube)
    team.queue(NAME, onDelete="Delete")
    team.user(NAME, publish=[NAME], consume=[NAME])
    team.wait_ready(f"sybq/{NAME}", f"sybu/{NAME}")


def publish_and_consume(life: Life) -> None:
    """Send a message with the URL in the user's Secret and receive it. Then delete the queue and the user."""
    wait_for("the Secret has the AMQP URL", lambda: "SYB_AMQP_URL" in life.kube.secret(NAME), deadline_s=SETTLED_S)
    secret = life.kube.secret(NAME)

    def is_served() -> bool:
        with _connect(life, secret) as connection:
            return bool(connection.is_open)

    wait_for("AMQP is served through the Service", is_served, deadline_s=CALL_S)
    with _connect(life, secret) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("", NAME, b"by AMQP", mandatory=True)
        delivery, _, body = next(channel.consume(NAME, inactivity_timeout=CALL_S))
        assert body == b"by AMQP"
        channel.basic_ack(delivery.delivery_tag)
    life.kube.kubectl("delete", f"sybq/{NAME}", f"sybu/{NAME}")
    with administrator(life) as admin:
        user = secret["SYB_USER"]
        wait_for("both are deleted", lambda: not admin.queue(NAME) and not admin.user(user), deadline_s=SETTLED_S)


def _connect(life: Life, secret: Json) -> pika.BlockingConnection:
    """Connect as the URL says, but to the node port of its port, because this program runs outside Kubernetes.

    Raises:
        Failed: no member accepts the connection.
    """
    parameters = pika.URLParameters(secret["SYB_AMQP_URL"])
    [port] = [each for each in life.kube.get("service", life.name)["spec"]["ports"] if each["name"] == "amqp"]
    assert (parameters.host, parameters.port) == (f"{life.name}.{life.kube.namespace}.svc", port["port"])
    assert (parameters.ssl_options is not None) == life.tls
    if life.tls:
        context = ssl.create_default_context(cadata=secret["SYB_CA"])  # noqa: TID251
        parameters.ssl_options = pika.SSLOptions(context, server_hostname=parameters.host)
    parameters.host, parameters.port = host_and_port(life.addresses("amqp")[0])
    parameters.blocked_connection_timeout = CALL_S
    try:
        return pika.BlockingConnection(parameters)
    except (pika.exceptions.AMQPConnectionError, OSError) as error:  # A node may learn of the new port late.
        raise Failed(repr(error)) from error
