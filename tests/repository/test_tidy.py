"""Rules about the repository itself: what a reviewer would otherwise have to remember."""

import ast
import re
import symtable
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.long_forms import LONG_FORMS
from tests.support.repository import ROOT, tracked


def own_modules() -> list[Path]:
    return [p for p in tracked("*.py") if "/sybline/v1/" not in str(p) and "_pb2" not in p.name]


def test_no_init_file_shadows_the_standard_library() -> None:
    forbidden = [ROOT / "operator/__init__.py", ROOT / "broker/__init__.py"]
    found = [p for p in forbidden if p.exists()] + list((ROOT / "tests").rglob("__init__.py"))
    assert found == [
        ROOT / "tests/frameworks/comparison/programs/django_site/__init__.py"
    ]  # Only other processes import it.


@pytest.mark.slow
def test_every_module_has_a_docstring() -> None:
    silent = []
    for path in own_modules():
        tree = ast.parse(path.read_text(encoding="utf-8"))
        if tree.body and ast.get_docstring(tree) is None:
            silent.append(str(path.relative_to(ROOT)))
    assert silent == []


def test_nothing_imports_a_test_module_and_only_benchmarks_import_benchmarks() -> None:
    """Shared code belongs in tests/support/."""
    found = [
        f"{path.relative_to(ROOT)}: {line}"
        for path in tracked("tests/*.py")
        for line in re.findall(r"\n *((?:from|import) (?:tests\b|\.)(?:.*\([^)]*|.*))", path.read_text("utf-8"))
        if re.search(r"\btest_", line)
        or (re.search(r"tests(\.| import )bench\b", line) and not path.is_relative_to(ROOT / "tests/bench"))
    ]
    assert found == []


def test_broker_class_names_are_unique() -> None:
    """The client and taskiq are exempt, as they have public namespaces. Django names the classes of commands."""
    places: dict[str, list[str]] = {}
    for path in tracked("broker/src/sybline/*.py"):
        if path.relative_to(ROOT / "broker/src/sybline").parts[0] not in ("v1", "client", "django", "taskiq"):
            for name in re.findall(r"\nclass ([^\W_]\w*)[(:]", "\n" + path.read_text(encoding="utf-8")):
                places.setdefault(name, []).append(str(path.relative_to(ROOT)))
    assert {name: found for name, found in places.items() if len(found) > 1} == {}
    assert len(places) > 200


def class_scopes(table: symtable.SymbolTable) -> Iterator[symtable.SymbolTable]:
    if table.get_type() == "class":
        yield table
    for inner in table.get_children():
        yield from class_scopes(inner)


@pytest.mark.slow
def test_no_class_attribute_shadows_a_type_in_its_annotations() -> None:
    """From Python 3.14 on, annotations are evaluated later, and find the class's own names first."""
    hidden = []
    for path in tracked("broker/src/*.py", "operator/src/*.py"):
        text = path.read_text(encoding="utf-8")
        scopes = {scope.get_lineno(): scope for scope in class_scopes(symtable.symtable(text, str(path), "exec"))}
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ClassDef):
                parts = [getattr(part, key, None) for part in ast.walk(node) for key in ("annotation", "returns")]
                types = {name.id for part in parts if part for name in ast.walk(part) if isinstance(name, ast.Name)}
                own = {symbol.get_name() for symbol in scopes.pop(node.lineno).get_symbols() if symbol.is_local()}
                hidden += [f"{path.relative_to(ROOT)}:{node.lineno} {node.name}.{name}" for name in own & types]
        assert scopes == {}
    assert hidden == []


def test_every_cited_adr_exists() -> None:
    numbers = {p.name[:4] for p in (ROOT / "docs/adr").glob("*.md")}
    missing = [
        (str(path.relative_to(ROOT)), number)
        for path in tracked("*.py", "*.md", "Makefile", "*.mk", "*.toml")
        for number in re.findall(r"ADR-(\d{4})", path.read_text(encoding="utf-8"))
        if number not in numbers
    ]
    assert missing == []


@pytest.mark.slow
def test_every_referenced_rule_id_and_wire_contract_section_exists_in_the_docs() -> None:
    rules = (ROOT / "docs/internals/rules.md").read_text(encoding="utf-8")
    wire = (ROOT / "docs/internals/wire.md").read_text(encoding="utf-8")
    missing = {
        (str(path.relative_to(ROOT)), cited)
        for path in tracked("*.py", "*.md", "*.proto")
        for text in [path.read_text(encoding="utf-8")]
        for pattern, page in (
            (r"\b[A-Z]-\d{1,2}\b", rules),
            (r"(?<=wire )§[\d.]*\d|(?<=wire contract )§[\d.]*\d", wire),
        )
        for cited in re.findall(pattern, text)
        if not re.search(rf"{re.escape(cited)}\b", page)
    }
    assert missing == set()


@pytest.mark.slow
def test_code_and_docs_cite_no_requirement_ids_in_a_format_other_than_that_of_rules_md() -> None:
    """Rules are cited as in C-8 (docs/internals/rules.md). Numbers of other lists mean nothing to a reader."""
    number = re.compile(r"\bREG-[A-Z]|[(,] ?[A-Z]\d{1,2}[a-z]?(?=[,;)])")
    found = [
        f"{path.relative_to(ROOT)}:{line_number}: {line.strip()}"
        for path in tracked("*.py", "*.md")
        for line_number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if number.search(line)
    ]
    assert found == []


def test_every_document_is_linked_from_another() -> None:
    texts = {p: p.read_text(encoding="utf-8") for p in tracked("*.md")}
    adr_is_a_list = ROOT / "docs/adr"
    orphans = [
        str(path.relative_to(ROOT))
        for path in texts
        if path.is_relative_to(ROOT / "docs")
        and path.parent != adr_is_a_list
        and not any(path.name in text for other, text in texts.items() if other != path)
    ]
    assert orphans == []


def test_documents_have_no_broken_links() -> None:
    broken = []
    for path in tracked("*.md"):
        text = re.sub(r"^```.*?^```", "", path.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)
        for target in re.findall(r"\]\(([^)#\s]+)", text):
            if "://" not in target and not (path.parent / target).exists():
                broken.append((str(path.relative_to(ROOT)), target))
    assert broken == []


@pytest.mark.slow
def test_every_named_make_target_suite_and_benchmark_exists() -> None:
    kinds = (  # the file, a definition in it, and a use
        ("Makefile", r"^([a-z][\w -]*):", r"(?:`|^|run: )make ([a-z][\w-]*)(?=`|$| +[#A-Z])"),
        ("tests/suites.mk", r"^([a-z][\w-]*):", r"SUITE=(?!name\b)([a-z][\w-]*)"),
        ("tests/bench/benchmarks.mk", r"^BENCH\.([\w-]+)", r'make bench ONLY="?(?!name\b)([a-z][\w-]*)'),
    )
    texts = {path: path.read_text(encoding="utf-8") for path in tracked("*.md", "*.py", ".ci/*", ".github/*")}
    missing = set()
    for file, definition, use in kinds:
        defined = " ".join(re.findall(definition, (ROOT / file).read_text(encoding="utf-8"), re.MULTILINE)).split()
        for path, text in texts.items():
            missing |= {(path.name, name) for name in re.findall(use, text, re.MULTILINE) if name not in defined}
    assert missing == set()


@pytest.mark.slow
def test_code_has_no_todo_markers_or_skipped_tests() -> None:
    words = re.compile(r"\b(TODO|FIXME|XXX)\b|pytest\.(skip|xfail)|mark\.(skip|xfail)\b|raise NotImplementedError")
    # What a machine lacks is told in one place, where CI makes it a failure.
    support = ROOT / "tests/support"
    allowed = {Path(__file__), support / "needs.py", support / "test_needs.py"}
    allowed.add(ROOT / "tests/frameworks/celery_suites/known_failures.py")  # of other projects' tests
    found = [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()}"
        for path in own_modules()
        if path not in allowed
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if words.search(line)
    ]
    assert found == []


@pytest.mark.slow
def test_broad_excepts_appear_only_in_listed_modules() -> None:
    edges = {
        "broker/src/sybline/api/dispatch.py",
        *(
            f"broker/src/sybline/api/engines/nghttp2/{name}.py"
            for name in ("connection", "requests", "session", "stream")
        ),
        "broker/src/sybline/client/consuming/handlers.py",
        "broker/src/sybline/celery/beat/extra_runs.py",  # It logs the error, and the regular runs go on.
        "broker/src/sybline/client/job_views/operations.py",  # It notes a denied place, and raises the rest.
        "broker/src/sybline/celery/beat/runner.py",  # It logs the error of one entry, and retries.
        "broker/src/sybline/celery/beat/scheduler.py",  # It logs the error of a batch, and sends the rest singly.
        "broker/src/sybline/celery/beat/own_tick.py",  # It looks at the error, and raises it.
        "broker/src/sybline/celery/messages.py",  # It drops an option that it cannot encode, with a warning.
        "broker/src/sybline/celery/application/connections.py",  # It logs the error of the function in broker_password.
        "broker/src/sybline/celery/application/results/chord_runs.py",  # It fails the chord with the error.
        "broker/src/sybline/celery/application/tunnels.py",  # It drops the connection, and raises again.
        "broker/src/sybline/celery/channels.py",  # It drops the connection of an interrupted send, and raises again.
        "broker/src/sybline/celery/application/senders/unsent_links.py",  # It names the task, and raises again.
        "broker/src/sybline/celery/beat/sending.py",  # It keeps the error that Celery only logs, and raises it.
        "broker/src/sybline/celery/application/workers/background.py",  # It logs the error of a backend or a hook.
        "broker/src/sybline/celery/application/senders/batches.py",  # It completes its report, and raises again.
        "broker/src/sybline/celery/application/workers/given_up.py",  # It logs the error of a backend or a callback.
        "broker/src/sybline/celery/beat/bursts.py",  # Each entry then gets its own try.
        "broker/src/sybline/celery/application/workers/result_guards.py",  # It logs the error of a backend.
        "broker/src/sybline/celery/application/workers/consuming.py",  # Likewise.
        "broker/src/sybline/django/importing.py",  # It logs the error of a project's module.
        "broker/src/sybline/django/running.py",  # It records the error of a task, and raises it again.
        "broker/src/sybline/dramatiq/broker.py",  # It drops the connection of an interrupted send, and raises again.
        "broker/src/sybline/dramatiq/tunnels.py",  # Likewise.
        "broker/src/sybline/client/amqp_workers/tunnel.py",  # Likewise.
        "broker/src/sybline/dramatiq/results.py",  # It stores the error of an encoder as the result.
        "broker/src/sybline/celery/revocations/worker.py",  # It logs the error, and retries.
        "broker/src/sybline/dramatiq/job_ends.py",  # It logs the error of a hook, as dramatiq does.
        "broker/src/sybline/dramatiq/orphans.py",  # It logs the error of a backend.
        "broker/src/sybline/taskiq/orphans.py",  # Likewise.
        "broker/src/sybline/taskiq/worker.py",  # Likewise.
        "broker/src/sybline/client/amqp_workers/resuming.py",  # It retries, and then logs the error.
        "broker/src/sybline/client/amqp_workers/outages.py",  # It retries, or raises the error again.
        "broker/src/sybline/tracing.py",  # It records the error of any handler, and raises it again.
        "broker/src/sybline/state_machine/machine.py",
        "broker/src/sybline/replication/state_check.py",
        "broker/src/sybline/definitions/planning.py",  # It raises all but a denial again.
        "broker/src/sybline/api/messaging/consume.py",
    }
    found = []
    for path in own_modules():
        name = str(path.relative_to(ROOT))
        if not name.startswith("broker/src") or name in edges:
            continue
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(node, ast.ExceptHandler) and (
                node.type is None
                or (isinstance(node.type, ast.Name) and node.type.id in {"Exception", "BaseException"})
            ):
                found.append(f"{name}:{node.lineno}")
    assert found == []


def test_pysyncobj_is_pinned_to_the_reviewed_version() -> None:
    pin = re.search(r"pysyncobj==([\d.]+)", (ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    quirks = (ROOT / "broker/src/sybline/replication/raft/quirks.py").read_text(encoding="utf-8")
    assert pin is not None
    assert f'"{pin.group(1)}"' in quirks


@pytest.mark.parametrize("lock", ["broker", "operator", "dev", "build", "comparison/base"])
def test_lock_files_have_hashes_and_no_urls(lock: str) -> None:
    text = (ROOT / f"requirements/{lock}.txt").read_text(encoding="utf-8")
    assert "--hash=sha256:" in text
    assert "://" not in text


def test_every_long_form_names_a_test_that_exists() -> None:
    for line in LONG_FORMS:
        path, _, name = line.removeprefix("!").partition("::")
        assert f"def {re.split(r'[*[]', name)[0]}" in (ROOT / path).read_text(encoding="utf-8"), line
