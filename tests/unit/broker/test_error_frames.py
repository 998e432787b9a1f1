"""The frames of an error text, as docs/reference/filters.md has them."""

import json
import pickle

import pytest
from billiard.einfo import ExceptionInfo

from sybline.util.error_texts import Frame, add_frames, describe_error, split_error

SITE = "/opt/venv/lib/python3.13/site-packages"
SOURCE = "def read(text):\n    password = 'hunter2'\n    return json.loads(text)\ndef invoice():\n    read('')"


def test_parent_of_a_prefork_pool_finds_the_frames_that_its_child_does() -> None:
    names = {"json": json}
    exec(compile(SOURCE, "/srv/release-41/shop/tasks.py", "exec"), names)
    with pytest.raises(ValueError, match="Expecting") as raised:
        names["invoice"]()
    sent = pickle.loads(pickle.dumps(ExceptionInfo((raised.type, raised.value, raised.tb))))
    text = describe_error(sent.exception, sent.tb)
    assert text == describe_error(raised.value)
    assert split_error(text)[1][:2] == ["shop/tasks.py:3 in read", "shop/tasks.py:5 in invoice"]
    assert "hunter2" not in text


@pytest.mark.parametrize("own", ["/app/shop/tasks.py", f"{SITE}/shop/tasks.py", "C:\\app\\shop\\tasks.py"])
@pytest.mark.parametrize("runner", ["celery/app/trace.py", "taskiq/receiver/receiver.py"])
def test_frames_of_runners_libraries_and_python_are_left_out(own: str, runner: str) -> None:
    paths = [f"{SITE}/{runner}", own, f"{SITE}/requests/api.py", "<string>", "/usr/lib/python3.13/ssl.py"]
    assert add_frames("E", [Frame(each, 7, "f") for each in paths]) == "E\n  at shop/tasks.py:7 in f"


def test_unknown_wrapper_of_a_task_is_not_taken_for_the_application() -> None:
    paths = [f"{SITE}/pydantic/validate.py", "/app/shop/tasks.py", f"{SITE}/pydantic/main.py"]
    assert add_frames("E", [Frame(each, 7, "f") for each in paths]) == "E\n  at shop/tasks.py:7 in f"


def test_long_message_and_long_names_leave_room_for_the_innermost_frame() -> None:
    text = add_frames("ValueError: " + "ü" * 999, [Frame("é" * 300, line, "\udc80" * 99) for line in range(1, 900)])
    exception, [frame] = split_error(text)
    assert (len(text.encode()) <= 512, exception[:13], ":899 in " in frame) == (True, "ValueError: ü", True)


@pytest.mark.parametrize("text", ["", "Error: x\n    at f (a.js:1:2)", "failed\n  at noon"])
def test_other_texts_have_no_frames(text: str) -> None:
    assert split_error(text) == (text, [])
