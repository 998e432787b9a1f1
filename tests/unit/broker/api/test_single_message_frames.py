"""A frame with one message skips the column checks, and must get the result that they would give."""

import pytest

from sybline.api.messaging import publish_frame
from sybline.service.errors import CallError
from sybline.state_machine.commands import Caller
from sybline.v1 import streams_pb2 as pb

TRACE = {"texts": {"traceparent": "00-1-2-01"}}
VALID = {"routing_keys": ["q"], "sizes": [3], "headers": [TRACE], "producer": b"p", "sequence": 7}
CHANGES = (
    *({"routing_keys": keys} for keys in ([], ["a", "b"], ["k" * 256])),
    *({"sizes": sizes} for sizes in ([], [2], [1, 2])),
    *({"counts": counts} for counts in ([1], [0], [3], [1, 1])),
    *({"header_numbers": numbers} for numbers in ([0], [1], [0, 0])),
    *(
        {"headers": sets}
        for sets in ([], [{}], [{}, TRACE], [{"texts": {"": ""}}, TRACE], [{"data": {"a": bytes(99)}}])
    ),
    *(
        {"routing_keys": [], "destinations": [{"exchange": exchange, "routing_key": key}]}
        for exchange, key in (("", "q"), ("x", ""), ("x", "a\0"), ("x" * 256, "q"))
    ),
    {"priorities": [1]},
    {"key_numbers": [1]},
)


def outcome_of(request: pb.PublishRequest) -> object:
    try:
        content = publish_frame.read_frame(request, memoryview(b"abc"), 7, Caller("root", b"c"), 100)
    except CallError as error:
        return error.text
    return content.command, content.rows, [(each.first, each.why.text) for each in content.rejected]


def test_single_message_fast_path_matches_the_general_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    requests = [pb.PublishRequest(**VALID | one | other) for one in CHANGES for other in CHANGES]
    outcomes = list(map(outcome_of, requests))
    monkeypatch.setattr(publish_frame, "_read_single_message", lambda *_: None)
    for request, outcome in zip(requests, outcomes, strict=True):
        assert outcome == outcome_of(request), request


@pytest.mark.parametrize("change", [{}, {"headers": [{}, TRACE], "header_numbers": [1], "counts": [1]}])
def test_message_with_headers_takes_the_fast_path(monkeypatch: pytest.MonkeyPatch, change: dict[str, object]) -> None:
    monkeypatch.delattr(publish_frame, "_read_rows")
    assert isinstance(outcome_of(pb.PublishRequest(**VALID | change)), tuple)
