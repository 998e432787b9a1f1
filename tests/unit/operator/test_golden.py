"""Golden files of the child objects. Update them with `python -m tests.unit.operator.golden_objects`."""

import pytest

from tests.unit.operator.golden_objects import CHARTS, GOLDEN, as_text, children, specs

FOUND = specs()
ADVICE = "run `python -m tests.unit.operator.golden_objects` and look at the difference"


@pytest.mark.parametrize("name", sorted(FOUND))
def test_child_objects_match_the_golden_file(name: str) -> None:
    assert as_text(children(*FOUND[name])) == (GOLDEN / f"{name}.yaml").read_text(), ADVICE


def test_no_golden_file_is_left_over() -> None:
    known = {*FOUND, *(f"chart-{name}" for name in CHARTS)}
    assert {path.stem for path in GOLDEN.glob("*.yaml")} == known
