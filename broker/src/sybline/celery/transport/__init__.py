"""The transport `sybline://`.

`kombu_transport.py` is its entry point for kombu, Celery's messaging library, and `worker.py` adapts Celery's worker
where the transport interface has no hook.
"""

from sybline.celery.transport.kombu_transport import Transport

__all__ = ["Transport"]
