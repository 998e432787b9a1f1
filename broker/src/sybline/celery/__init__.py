"""Sybline for Celery, with the extra `sybline[celery]`.

`setup` works over both transports. It is in `application.py`, with `sending.py` for senders, `consuming.py` for
workers, and `links.py` for what differs between the transports.

The other modules are the transport `sybline://`. `transport.py` is its entry point for kombu, Celery's messaging
library, and `worker.py` adapts Celery's worker where the transport interface has no hook.
"""

from typing import Any


def setup(app: Any) -> None:
    """Give a Celery application confirms, late acks, dead letters, delays in the broker, tenants and unique tasks.

    Call it right after creating the application. It neither loads the settings nor connects.

    Raises:
        RuntimeError: the application's tasks have already read its settings.
    """
    from sybline.celery.application import set_up  # Every program with kombu imports this package; see `scheme.py`.

    set_up(app)
