"""A job team's pages keep to `sybline jobs`, and to the words job, queue, tenant and worker."""

import re
from typing import Final

import pytest

from tests.support.repository import ROOT

FIRST_SECTION: Final = re.search(r"^nav:\n.*\n((?:   .*\n)+)", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)[1]
PAGES: Final = re.findall(r"\S+\.md", FIRST_SECTION)
BROKERS_WORDS: Final = re.compile(
    r"\b(?:message(?! broker)|lease|dead.letter|consum|exchange|virtual.host|redriv|routing.key|binding|stream"
    r"|publish(?!ed release)|deliver|(?:un|n)?ack(?:s|ed)?\b)\w*",
    re.IGNORECASE,
)


def read(page: str) -> str:
    return (ROOT / "docs" / page).read_text(encoding="utf-8")


def test_navigation_begins_with_ten_pages_for_each_framework() -> None:
    frameworks = {"celery.md", "dramatiq.md", "django.md", "taskiq.md"}
    assert frameworks <= set(PAGES)
    assert len(PAGES) - len(frameworks) + 1 == 10


@pytest.mark.parametrize("page", PAGES)
def test_page_uses_no_other_command(page: str) -> None:
    commands = re.findall(r"(?:^|`|\$ |: )(?:kubectl sybline \w+|sybline)\s+([a-z-]+)", read(page), re.MULTILINE)
    assert set(commands) <= {"jobs"}


@pytest.mark.parametrize("page", PAGES)
def test_page_uses_none_of_the_brokers_words(page: str) -> None:
    """The names of options and the targets of links do not count."""
    prose = re.sub(r"```.*?```|`.*?`|\]\(.*?\)", "", read(page), flags=re.DOTALL)
    assert BROKERS_WORDS.findall(prose) == []
