"""An error text names the exception that another one wraps."""

import json
import re
import traceback

import pytest

from sybline.service.searching import name_cause
from sybline.util.error_texts import describe_error, split_error


def read_address(key):
    return {}[key]


def sync(how, key="id"):
    try:
        sync("from") if how == "twice" else read_address(key)
    except (KeyError, OSError) as error:
        if how == "bug":
            return 1 / 0
        if how == "implicit":
            raise OSError("failed")  # noqa: B904
        raise OSError("failed") from (None if how == "hidden" else error)


def caught(function, *values):
    with pytest.raises((OSError, ValueError, ArithmeticError)) as raised:
        function(*values)
    return raised.value


@pytest.mark.parametrize("how", ["from", "implicit", "twice"])
def test_original_exception_leads_the_frames_and_names_the_cause(how):
    exception, frames = split_error(text := describe_error(error := caught(sync, how)))
    assert (exception, frames[0].partition(" in ")[2]) == ("OSError: failed", "read_address (cause: KeyError: 'id')")
    assert re.fullmatch(r"OSError from KeyError at service/\w+.py:\d+ in read_address", name_cause(text))
    assert describe_error(OSError("failed"), error.__traceback__, "".join(traceback.format_exception(error))) == text


@pytest.mark.parametrize("how", ["hidden", "bug"])
def test_exception_that_was_only_being_handled_is_no_cause(how):
    assert "KeyError" not in describe_error(caught(sync, how))


def test_what_a_library_wraps_inside_itself_is_no_cause():
    error = caught(json.loads, "")
    error.__cause__ = error.__context__
    assert (error.__cause__ is not None, "cause" in describe_error(error)) == (True, False)


def test_long_cause_is_cut_and_stays_in_its_group():
    text = describe_error(caught(sync, "from", "é" * 1000))
    assert (len(text.encode()) <= 512, name_cause(text)) == (True, name_cause(describe_error(caught(sync, "from"))))
