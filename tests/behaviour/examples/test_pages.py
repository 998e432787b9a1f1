"""The pages for Go, Java and Node lead to the programs that `make test SUITE=examples` runs."""

import re

import pytest

from tests.support.cluster import ROOT

DOCS = ROOT / "docs"


@pytest.mark.parametrize("language", ["go", "java", "node"])
def test_client_docs_page_links_to_every_source_file_of_its_example(language: str) -> None:
    program = DOCS / "examples" / language
    files = (path for path in program.rglob("*") if path.suffix in (".go", ".java", ".js"))
    own = {path for path in files if path.relative_to(program).parts[0] not in ("sybline", "target", "node_modules")}
    page = (DOCS / f"clients/{language}.md").read_text(encoding="utf-8")
    assert {DOCS / path for path in re.findall(r"\]\(\.\./(examples/\S+)\)", page)} == own
