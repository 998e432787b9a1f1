"""A worker ends its claim of an orphan only once the result backend has the failure."""

import json
from unittest.mock import patch

from celery import Celery, uuid
from kombu import Message

from sybline.celery.application.workers.given_up import end_orphan


def test_orphan_is_tried_again_after_a_failed_write() -> None:
    app, task_id = Celery(backend="cache+memory://", set_as_current=False), uuid()
    message = Message("[[], {}, {}]", headers={"id": task_id, "task": "job"}, content_type="application/json")
    with patch.object(app.backend, "set", side_effect=OSError("the backend is read-only")):
        assert not end_orphan(app, message)
    assert end_orphan(app, message)
    assert app.AsyncResult(task_id).state == "FAILURE"


def test_orphan_is_tried_again_until_its_chain_has_failed_and_calls_its_error_callback_once() -> None:
    app, link_id, calls = Celery(backend="cache+memory://", set_as_current=False), uuid(), []
    write = app.backend.set

    @app.task(shared=False)
    def on_error(request, _error, _traceback):
        calls.append((request.args, request.kwargs))
        raise LookupError("a bug in the callback")

    def write_all_but_the_link(key, value):
        if link_id in str(key):
            raise OSError("the backend is read-only")
        write(key, value)

    dependents = {"chain": [app.signature("next", task_id=link_id)], "errbacks": [on_error.s()]}
    headers = {"id": uuid(), "task": "job"}
    message = Message(json.dumps([[7], {"to": "ann"}, dependents]), headers=headers, content_type="application/json")
    with patch.object(app.backend, "set", write_all_but_the_link):
        assert not end_orphan(app, message)
    assert end_orphan(app, message)
    assert (app.AsyncResult(link_id).state, calls) == ("FAILURE", [([7], {"to": "ann"})])


def test_orphan_whose_value_an_earlier_release_has_lost_is_not_undone() -> None:
    app, link_id = Celery(backend="cache+memory://", set_as_current=False), uuid()
    dependents = {"chain": [app.signature("next", task_id=link_id)], "errbacks": [app.signature("refund")]}
    cause = "the task has succeeded, but the result backend could not store its result"
    headers = {"id": uuid(), "task": "job", "x-sybline-unstored": cause}
    message = Message(json.dumps([[], {}, dependents]), headers=headers, content_type="application/json")
    with patch.object(app.backend, "_call_task_errbacks") as errbacks:
        assert not end_orphan(app, message, keep_claim=lambda: False)
        assert app.AsyncResult(headers["id"]).state == "PENDING"
        assert end_orphan(app, message)
    assert (str(app.AsyncResult(headers["id"]).result), app.AsyncResult(link_id).state) == (cause, "PENDING")
    assert not errbacks.called
