"""Sybline as the broker of Celery: `broker_url = "sybline://…"`, with the extra `sybline[celery]`.

`transport.py` is the entry point for kombu, Celery's messaging library. `worker.py` adapts Celery's worker where the
transport interface has no hook.
"""
