"""What some tests need of the machine beyond Python and `make`, and what happens where it is missing.

There the tests are skipped, and pytest says why. With `TESTS_MUST_RUN=1`, as in CI, they fail instead.
"""

import os
import shutil
from typing import NoReturn

import pytest

MUST_RUN = "TESTS_MUST_RUN"  # not SYBLINE_…: the members that tests start would take it for a setting they do not know


def missing(what: str) -> NoReturn:
    """Skip the test that is running for what this machine does not have, or fail where nothing may be skipped."""
    is_test = "PYTEST_CURRENT_TEST" in os.environ  # `make test SUITE=power` runs the same without pytest
    if is_test and not os.environ.get(MUST_RUN):
        pytest.skip(what)  # the only place that may: CI forbids it by MUST_RUN
    raise AssertionError(what)


def browser() -> str:
    """Return the path of Chromium: $CHROMIUM, or the one in PATH."""
    found = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
    return found or missing("no Chromium in PATH; CHROMIUM names one")


def nginx() -> str:
    """Return the path of nginx, which Debian keeps outside the PATH of ordinary users."""
    found = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
    return found or missing("no nginx: install Debian's package nginx-light")


def firefox() -> str:
    """Return the path of Firefox: $FIREFOX, or Debian's. Those of other packages may not read a directory of a test."""
    found = os.environ.get("FIREFOX") or shutil.which("firefox-esr")
    return found or missing("no firefox-esr in PATH; FIREFOX names another Firefox")
