"""Texts, names and errors of jobs are read as values, however their frameworks encode them."""

import base64
import json
import traceback

import pytest

from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.jobs.calls import describe_call
from sybline.service.header_sets import amqp_header_set
from sybline.service.message_content import MessageContent
from sybline.service.searching import classify_error
from sybline.state_machine.queues.structures.error_texts import kind_of
from sybline.util.error_texts import describe_error, split_error
from sybline.v1.streams_pb2 import Headers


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
    assert describe_error(group.value) == content(json.dumps(job)).error()
    assert split_error(describe_error(group.value))[0] == "ConnectionError: down\nKeyError: 1"


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        ("ConnectionError: no answer for /orders/10417", "ConnectionError"),
        ("botocore.errorfactory.NoSuchKey: Müller/2027-01.pdf", "botocore.errorfactory.NoSuchKey"),
        ("django.http.response.Http404", "django.http.response.Http404"),
        ("S3UploadFailedError: no bucket\nKeyError: 1", "S3UploadFailedError"),
        ("socket.gaierror: [Errno -2] Name or service not known", "socket.gaierror"),
        ("TimeLimitExceeded(30)", "TimeLimitExceeded"),
        (kind_of("ConnectionError: trimmed for lack of memory"), "ConnectionError"),
        ("dial tcp 10.4.0.17:5432: connection refused", "dial tcp * connection refused"),
        ("ord_8f3a: can't mail zoë@example.com for 'Café Noir'\nat line 3", "* can't mail * for *"),
        ("", ""),
    ],
)
def test_type_of_an_error_is_its_class_or_its_text_without_what_varies(error: str, kind: str) -> None:
    assert classify_error(error) == kind


CELERY = {"task": "billing.tasks.send_invoice"}


@pytest.mark.parametrize(
    ("headers", "body", "call"),
    [
        (CELERY | {"argsrepr": "(300,)", "kwargsrepr": "{}"}, "", "send_invoice(300)"),
        (CELERY | {"argsrepr": "<hidden>", "kwargsrepr": "{}"}, '[["4111"], {}, {}]', "send_invoice(<hidden>)"),
        (
            CELERY | {"argsrepr": "['Zoë']", "kwargsrepr": """{'to': {'cc': 1}, 'note': "('a': b", 'at': date(1)}"""},
            "",
            """send_invoice('Zoë', to={'cc': 1}, note="('a': b", at=date(1))""",
        ),
        (CELERY, '[[300], {"to": "Zo\\u00eb"}, null]', "send_invoice(300, to='Zoë')"),
        ({}, '{"actor_name": "mail", "args": [1, null], "kwargs": {}}', "mail(1, None)"),
        ({"task_name": "app.jobs:mail"}, '{"args": [], "kwargs": {"n": 1}}', "mail(n=1)"),
        ({}, '{"headers": {"task": "a.b", "argsrepr": "(1,)", "kwargsrepr": null}, "properties": {}}', "b(1)"),
        (CELERY | {"argsrepr": repr(["é" * 500])}, "", f"send_invoice('{'é' * 141}…"),
        (CELERY, "[" * 5_000, ""),
        ({}, "[[300], {}, {}]", ""),
    ],
    ids=range(10),
)
def test_job_is_shown_as_a_call(headers: dict[str, str], body: str, call: str) -> None:
    assert describe_call(MessageContent(body.encode(), Headers(texts=headers).SerializeToString(), "")) == call


@pytest.mark.parametrize(
    ("body", "encoding", "is_found"), [("YWNtZQ==", "base64", True), ("YWNtZQ==", "utf-8", False), (7, "base64", False)]
)
def test_envelope_is_decoded_only_if_it_says_that_its_text_is_base64(body, encoding, is_found):
    envelope = {"body": body, "properties": {"body_encoding": encoding}, "headers": {"format": "base64"}}
    assert MessageContent(json.dumps(envelope).encode(), b"", "").has_decoded_text("acme") is is_found


@pytest.mark.parametrize("value", ["a-1", "Müller", "a b", 17, -1e-7, True, float("inf"), ["a"], b"\xffa"])
def test_quick_search_keeps_a_job_whose_id_is_stored_in_another_form(value):
    stored = amqp_header_set(join_properties({"headers": encode_table({"task": "t", "id": value})}))
    jobs = [MessageContent(b"[]", stored, "")]
    if isinstance(value, str):
        jobs.append(content(json.dumps({"actor_name": "t", "message_id": value})))
    for job in jobs:
        assert job.job_id()
        assert job.may_have_value(job.job_id())
    assert not jobs[0].may_have_value("b-2")
