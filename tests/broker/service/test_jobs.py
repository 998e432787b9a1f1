"""Texts, names and errors of jobs are read as values, however their frameworks encode them."""

import base64
import json
import traceback

import pytest

from sybline.service.jobs import MessageContent
from sybline.util.error_texts import describe_error


def content(body: str) -> MessageContent:
    return MessageContent(body.encode(), b"", "")


@pytest.mark.parametrize("text", ["Müller", "東京 😀", 'say "no"', "C:\\new\\", "two\nlines"])
def test_text_is_found_in_json_and_in_the_envelope_of_celery(text: str) -> None:
    task = json.dumps([["x" * 3_000, text, float("nan")], {}])
    envelope = {"body": base64.b64encode(task.encode()).decode(), "properties": {"body_encoding": "base64"}}
    for body in (task, json.dumps(envelope)):
        assert content(body).has_decoded_text(text)
        assert not content(body).has_decoded_text(text + "x")


@pytest.mark.parametrize(
    "body",
    [r'["M\\u00fcller"]', r"M\u00fcller", r'["\x"]', '{"body": "ü", "properties": {"body_encoding": "base64"}}'],
)
def test_what_only_looks_encoded_does_not_match(body: str) -> None:
    assert not content(body).has_decoded_text("Müller")


def test_job_with_nan_among_its_arguments_has_its_name() -> None:
    assert content(json.dumps({"args": [float("nan"), -float("inf"), "\ud800"], "actor_name": "mail"})).job() == "mail"


def test_error_of_an_exception_group_is_that_of_its_members() -> None:
    with pytest.raises(ConnectionError) as member:
        raise ConnectionError("down")
    with pytest.raises(ExceptionGroup) as group:
        raise ExceptionGroup("outer", [ExceptionGroup("inner", [member.value]), KeyError(1), KeyError(1)])
    job = {"actor_name": "mail", "options": {"traceback": "".join(traceback.format_exception(group.value))}}
    assert describe_error(group.value) == content(json.dumps(job)).error() == "ConnectionError: down\nKeyError: 1"
