"""Sybline for dramatiq, over AMQP: tenants, unique jobs, delays in the broker, and dead letters with their errors."""

from sybline.dramatiq.broker import SyblineBroker
from sybline.dramatiq.middleware import JobMiddleware
from sybline.jobs.support import UnsupportedBrokerError

__all__ = ["JobMiddleware", "SyblineBroker", "UnsupportedBrokerError"]
