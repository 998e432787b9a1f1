"""Sybline for dramatiq, over AMQP: results, tenants, unique jobs, delays, and dead letters with their errors."""

from sybline.dramatiq.broker import SyblineBroker
from sybline.dramatiq.cancelling import JobCancelled
from sybline.dramatiq.middleware import JobMiddleware
from sybline.jobs.support import UnsupportedBrokerError

__all__ = ["JobCancelled", "JobMiddleware", "SyblineBroker", "UnsupportedBrokerError"]
