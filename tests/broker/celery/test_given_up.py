"""A worker ends its claim of an orphan only once the result backend has the failure."""

from unittest.mock import patch

from celery import Celery, uuid
from kombu import Message

from sybline.celery.application.given_up import end_orphan


def test_orphan_is_tried_again_after_a_failed_write() -> None:
    app, task_id = Celery(backend="cache+memory://", set_as_current=False), uuid()
    message = Message("[[], {}, {}]", headers={"id": task_id, "task": "job"}, content_type="application/json")
    with patch.object(app.backend, "set", side_effect=OSError("the backend is read-only")):
        assert not end_orphan(app, message)
    assert end_orphan(app, message)
    assert app.AsyncResult(task_id).state == "FAILURE"
