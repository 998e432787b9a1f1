"""The conditions of a healthy cluster, to which a test adds a problem."""

from sybline_operator.status import Condition

HEALTHY = [
    Condition("SpecValid", True, "Accepted"),
    Condition("Available", True, "Serving"),
    Condition("TLSReady", True, "Serving"),
    Condition("Degraded", False, "AllFit"),
    Condition("Paused", False, "Running"),
    Condition("Progressing", False, "Done"),
]
