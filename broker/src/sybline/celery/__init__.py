"""Sybline for Celery, with the extra `sybline[celery]`.

`application/` has `setup`, `beat/` its scheduler, and `transport/` the transport `sybline://`. The first two work over
both transports; `links.py` has what differs between those.
"""

from typing import Any


def setup(app: Any) -> None:
    """Give a Celery application confirms, late acks, dead letters, delays in the broker, tenants and unique tasks.

    Call it right after creating the application. It neither loads the settings nor connects.

    Raises:
        RuntimeError: the application's tasks have already read its settings.
    """
    # Every program with kombu imports this package; see `scheme.py`.
    from sybline.celery.application.installation import set_up

    set_up(app)
