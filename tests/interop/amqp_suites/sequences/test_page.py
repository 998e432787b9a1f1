"""The page on differences from RabbitMQ lists every intended difference and the current limits."""

import re

import pytest

from sybline import limits
from tests.interop.amqp_suites.sequences.intended import BEHAVIOURS, REFUSALS
from tests.support.cluster import ROOT

ROWS = re.findall(r"^\| (.*) \|$", (ROOT / "docs/amqp-differences.md").read_text(), re.MULTILINE)
LIMITS = {
    "Bindings": "BINDING_VARIANTS_MAX",
    "Nesting": "AMQP_TABLE_DEPTH_MAX",
    "Entries in `x-death`": "DEATHS_MAX",
    "Connections of a member": "AMQP_CONNECTIONS_DEFAULT AMQP_CONNECTIONS_MAX",
    "Consumers |": "AMQP_CONSUMERS_MAX CONSUMERS_PER_QUEUE_MAX",
    "Connections and consumers": "SESSIONS_MAX SESSIONS_PER_USER_MAX",
    "Unacked messages": "AMQP_PREFETCH_MAX LEASED_PER_CONSUMER_MAX",
    "Users": "USERS_MAX USER_NAME_BYTES_MAX",
}


def test_each_intended_difference_from_rabbitmq_is_documented() -> None:
    assert [each.row for each in REFUSALS + BEHAVIOURS if not any(row.startswith(each.row) for row in ROWS)] == []


@pytest.mark.parametrize("beginning", LIMITS)
def test_documented_limits_match_the_code(beginning: str) -> None:
    (row,) = (each for each in ROWS if each.startswith(beginning))
    numbers = {int(each.replace(",", "")) for each in re.findall(r"\d[\d,]*", row)}
    assert {getattr(limits, name) for name in LIMITS[beginning].split()} <= numbers
