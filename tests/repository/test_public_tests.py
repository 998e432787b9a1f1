"""The next release can run the tests of public behaviour, whatever it does to private modules."""

import pytest

from tests.support import releases
from tests.support.id_lists import read_list
from tests.support.repository import ROOT, read_earlier, tracked
from tests.upgrades.released.private_names import find_private_imports, follow_moves

PUBLIC = read_list(ROOT / "tests/upgrades/released/public.txt")


def test_only_imports_of_private_modules_are_found() -> None:
    source = "import sybline.celery, sybline.errors\nfrom sybline import connect, limits\nfrom sybline.v1 import mq_pb2"
    assert find_private_imports(source) == {"sybline.errors", "sybline.limits"}


def test_every_line_of_the_list_names_a_file() -> None:
    assert [line for line in PUBLIC if not any(ROOT.glob(f"{line.removeprefix('!')}*"))] == []


@pytest.mark.slow
def test_no_public_test_has_gained_a_private_import() -> None:
    gained = {}
    for path in tracked("tests/*.py"):
        if (name := str(path.relative_to(ROOT))) in PUBLIC and (private := find_private_imports(path.read_text())):
            earlier = read_earlier(releases.LATEST, path)
            gained[name] = private.difference(*(find_private_imports(follow_moves(old)) for old in earlier))
    advice = "use a public name or a module of tests/support, or list a new file as an exception in public.txt"
    assert {name: modules for name, modules in gained.items() if modules} == {}, advice
