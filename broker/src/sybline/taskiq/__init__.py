"""Sybline for taskiq, with the extra `sybline[taskiq]`: a broker and a result backend on the asyncio client."""

from sybline.taskiq.broker import SyblineBroker
from sybline.taskiq.results import DuplicateJobError, JobCancelledError, JobReplacedError, WorkerLostError

__all__ = ["DuplicateJobError", "JobCancelledError", "JobReplacedError", "SyblineBroker", "WorkerLostError"]
