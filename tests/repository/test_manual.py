"""The manual is complete. tests/integration/manual/test_reading_order.py runs its examples."""

import argparse
import re
import tomllib
from pathlib import Path

import pytest
import yaml

import sybline
from docs.generate.markdown import DOCS, list_headings, to_anchor
from docs.generate.pages import list_stale_pages
from docs.generate.permission_table import list_rows
from sybline.cli.main import build_parser
from sybline.state_machine.permissions.actions import OPERATIONS, Action
from tests.support.repository import ROOT, tracked


def test_every_permission_action_is_documented() -> None:
    page = str(list(list_rows())) + (DOCS / "reference/permissions.md").read_text(encoding="utf-8")
    assert [action for action in Action if f"`{action}`" not in page or action not in OPERATIONS] == []


def test_generated_permission_table_matches_rabbitmq_docs() -> None:
    rows = {title: rest for title, *rest in list_rows()}
    assert rows["Bind"][1] == "`write` on `QUEUE`, and `read` on `EXCHANGE`"
    assert rows["Change policies"][1:] == ["", "`administrator` or `policymaker`"]
    assert all(map(any, rows.values()))


def list_links(docs: Path) -> set[tuple[str, str]]:
    """Return each page with each fragment that a link to it can have. "" is its top."""
    pages = {str(page.relative_to(docs)): page.read_text(encoding="utf-8") for page in docs.rglob("*.md")}
    return {(page, anchor) for page, text in pages.items() for anchor in ("", *list_headings(text))}


def list_named_links(root: Path) -> set[tuple[str, str]]:
    """Return the links in the error texts, help texts, alerts, charts and examples of a tree."""
    patterns = ("broker/**/*.py", "operator/**/*.py", "charts/**/*.yaml", "examples/**/*.yaml")
    texts = (path.read_text(encoding="utf-8") for pattern in patterns for path in root.glob(pattern))
    return {link for text in texts for link in re.findall(r"\bdocs/([\w/.-]+\.md)#?([\w-]*)", text)}


def test_readme_site_help_package_and_charts_begin_with_one_sentence() -> None:
    def read(name: str) -> str:
        return (ROOT / name).read_text(encoding="utf-8")

    openings = {
        **{name: read(name).split("\n\n")[1] for name in ("README.md", "docs/index.md")},
        **{str(chart): yaml.safe_load(chart.read_text())["description"] for chart in tracked("charts/*/Chart.yaml")},
        "site": read("mkdocs.yml").partition("site_description: ")[2],
        "--help": build_parser(is_lazy=True).description,
        "package": tomllib.loads(read("pyproject.toml"))["project"]["description"],
        "module": sybline.__doc__,
    }
    sentences = {name: text.partition(".")[0] for name, text in openings.items()}
    assert len(set(sentences.values())) == 1, sentences


def test_first_page_has_the_celery_example_of_the_readme() -> None:
    """test_readme.py runs these blocks and commands."""
    readme, first = ((ROOT / name).read_text(encoding="utf-8") for name in ("README.md", "docs/index.md"))
    section = first.partition("## Run Celery tasks\n")[2].partition("\n## ")[0]
    blocks, commands = re.findall(r"```\w.*\n([^`]*)```", section), re.findall(r"`sybline .*?`", section)
    assert (len(blocks), len(commands)) == (2, 2)
    assert [each for each in (*blocks, *commands) if each not in readme] == []


@pytest.mark.slow
def test_reference_names_each_flag_under_its_command_or_its_parent_or_where_they_link_to() -> None:
    page = (DOCS / "reference/commands.md").read_text(encoding="utf-8")
    sections = {to_anchor(each.partition("\n")[0]): each for each in re.split(r"^##+ ", page, flags=re.MULTILINE)}

    options = (DOCS / "reference/queue-options.md").read_text(encoding="utf-8")

    def read(command: str) -> str:
        text = re.sub(r"```.*?```", "", sections[to_anchor(command)], flags=re.DOTALL)  # An example does not count.
        text += "".join(
            re.findall("All of these commands take.*", sections.get(to_anchor(command.rpartition(" ")[0]), ""))
        )
        text += "".join(sections[anchor] for anchor in re.findall(r"\(#(flags-for-[\w-]+)\)", text))
        text += "".join(sections[anchor] for anchor in re.findall(r"\[the above\]\(#([\w-]+)\)", text))
        return text + options * ("(queue-options.md)" in text)

    parsers, flags = [build_parser()], []
    for parser in parsers:
        for action in parser._actions:
            if isinstance(action, argparse._SubParsersAction):
                parsers += dict.fromkeys(action.choices.values())
            elif action.option_strings and action.help != argparse.SUPPRESS and action.dest not in ("help", "version"):
                flags.append((parser.prog, action.option_strings[0]))
    missing = [(command, flag) for command, flag in flags if not re.search(f"`{flag}[`, ]", read(command))]
    assert len(flags) > 100
    assert missing == []


def test_generated_parts_of_the_manual_are_current() -> None:
    assert [str(page) for page in list_stale_pages()] == [], "run `make references`, and commit these pages"


def test_links_between_pages_lead_to_sections() -> None:
    """This covers the ADRs and the internals too, which the build of the site does not see."""
    texts = {page: page.read_text(encoding="utf-8") for page in tracked("*.md")}
    sections = {page: {"", *list_headings(text)} for page, text in texts.items()}
    broken = [
        (str(page), name, anchor)
        for page, text in texts.items()
        for name, anchor in re.findall(r"\]\((?=[^)])([\w./-]+\.md)?(?:#([\w-]+))?\)", text)
        if anchor not in sections.get((page.parent / name).resolve() if name else page, ())
    ]
    assert broken == []


def test_error_texts_alerts_and_examples_name_sections() -> None:
    named = list_named_links(ROOT)
    assert any(anchor for _, anchor in named)
    assert sorted(named - list_links(DOCS)) == []
