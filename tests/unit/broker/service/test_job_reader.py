"""The quick search and the parser agree on the jobs that wait in their workers (N-12)."""

import json

import dramatiq
import pytest

from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.client.headers import encode_headers
from sybline.service.header_sets import amqp_header_set
from sybline.service.job_reader import FrameworkJobReader

ETA, ETA_MS = "2030-01-01T01:00:00+01:00", 1_893_456_000_000


def over_amqp(**headers):
    return b"[]", amqp_header_set(join_properties({"headers": encode_table(headers)}))


def of_dramatiq(kwargs, **options):
    return dramatiq.Message("q.DQ", "mail", (), kwargs, options).encode(), b""


MESSAGES = {
    "Celery": (over_amqp(task="mail", eta=ETA), ETA_MS),
    "over gRPC": ((b"[]", encode_headers({"task": "mail", "eta": ETA}).message.SerializeToString()), ETA_MS),
    "envelope": ((json.dumps({"headers": {"task": "mail", "eta": ETA}, "properties": {}}).encode(), b""), ETA_MS),
    "dramatiq": (of_dramatiq({}, eta=ETA_MS), ETA_MS),
    "dramatiq with a fraction": (of_dramatiq({}, eta=ETA_MS + 0.5), ETA_MS),
    "none": (over_amqp(task="mail", eta=None), 0),
    "no time": (over_amqp(task="mail", eta="60"), 0),
    "too large": (of_dramatiq({}, eta=10**30), 0),
    "an argument": (of_dramatiq({"eta": ETA_MS}), 0),
    "another program's header": (over_amqp(type="parcel", eta=ETA), 0),
}


@pytest.mark.parametrize("kind", MESSAGES)
def test_only_the_eta_of_a_framework_holds_a_job(kind):
    reader, ((body, headers), eta_ms) = FrameworkJobReader(), MESSAGES[kind]
    assert reader.read_start(memoryview(body), headers)[1] == eta_ms
    assert reader.may_have_eta(memoryview(body), headers) or not eta_ms
