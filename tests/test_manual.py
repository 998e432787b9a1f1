"""The manual: common search terms lead to the right page, and the examples of its guides run."""

import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Final

import pytest

DOCS: Final = Path(__file__).resolve().parents[1] / "docs"
RUN_S: Final = 240.0
SEARCH_TERMS: Final = {
    "ack": "consuming.md",
    "nack": "consuming.md",
    "requeue": "consuming.md",
    "prefetch": "consuming.md",
    "visibility timeout": "consuming.md",
    "timeout": "publishing.md",
    "backpressure": "publishing.md",
    "DLQ": "dead-letters.md",
    "exchange": "routing.md",
    "wildcard": "routing.md",
    "TTL": "ttl.md",
    "backoff": "retries.md",
    "single active consumer": "ordering.md",
    "quorum": "operations/failover.md",
    "snapshot": "operations/failover.md",
    "failover": "operations/failover.md",
}
FEATURE_PAGES: Final = (
    "ttl.md",
    "delayed-messages.md",
    "retries.md",
    "overflow.md",
    "priorities.md",
    "ordering.md",
    "temporary-queues.md",
    "request-reply.md",
)
PROGRAM: Final = """\
import asyncio
import sybline.testing

async def main():
    async with sybline.testing.broker() as broker:
{examples}
asyncio.run(main())
"""


@pytest.mark.parametrize(("term", "page"), SEARCH_TERMS.items())
def test_a_search_term_stands_in_a_heading_of_its_page(term: str, page: str) -> None:
    prose = re.sub(r"^```.*?^```", "", (DOCS / page).read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)
    assert re.search(rf"^#+ .*\b{term}s?\b", prose, flags=re.IGNORECASE | re.MULTILINE)


@pytest.mark.parametrize("page", ["queues.md", "publishing.md", "routing.md", "consuming.md", "dead-letters.md"])
def test_the_examples_of_a_page_print_what_their_comments_say(page: str) -> None:
    check_examples(page)


@pytest.mark.slow
@pytest.mark.parametrize("page", FEATURE_PAGES)
def test_the_examples_of_a_delivery_feature_print_what_their_comments_say(page: str) -> None:
    check_examples(page)


def check_examples(page: str) -> None:
    examples = "".join(re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(encoding="utf-8"), flags=re.DOTALL))
    command = [sys.executable, "-W", "error", "-c", PROGRAM.format(examples=textwrap.indent(examples, " " * 8))]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.splitlines() == re.findall(r"print\(.*\)  # (.*)", examples)
