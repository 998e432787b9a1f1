"""Schemathesis hooks for protobuf's JSON mapping. Schemathesis loads this module in its own process."""

from typing import Any

import schemathesis


@schemathesis.hook
def filter_failure(context: Any, failure: Any, case: Any, response: Any) -> bool:
    """Return whether a failure counts. Besides the documented types, null is taken, and a number for its text."""
    return not (type(failure).__name__ == "AcceptedNegativeData" and "Incorrect type" in failure.message)
