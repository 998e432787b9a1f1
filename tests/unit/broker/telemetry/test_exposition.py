"""The Prometheus text format: read back by the parser of prometheus_client."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from sybline.telemetry.exposition import DurationHistogram, Family, label_text, render_family, render_histograms


def samples(text: str) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def test_metric_family_round_trips() -> None:
    family = Family("x_total", "counter", "Things.")
    text = render_family(family, [("", 7), (label_text(a="b", n=3), 0.25)])
    assert samples(text) == {("x_total", ()): 7, ("x_total", (("a", "b"), ("n", "3"))): 0.25}
    [read] = text_string_to_metric_families(text)
    assert (read.type, read.documentation) == ("counter", "Things.")


@pytest.mark.parametrize("value", ['a"b', "a\\b", "a\\nb", "a\nb", "a,b}", "ü€", ""])
def test_any_label_value_round_trips(value: str) -> None:
    text = render_family(Family("x", "gauge", "Things."), [(label_text(queue=value), 1)])
    assert samples(text) == {("x", (("queue", value),)): 1}


def test_histogram_bucket_upper_bounds_are_inclusive() -> None:
    durations = DurationHistogram((0.1, 1.0))
    for seconds in (0.05, 0.1, 0.5, 2.0):
        durations.observe(seconds)
    text = render_histograms(Family("t", "histogram", "Time."), [("", durations)])
    assert samples(text) == {
        ("t_bucket", (("le", "0.1"),)): 2,
        ("t_bucket", (("le", "1.0"),)): 3,
        ("t_bucket", (("le", "+Inf"),)): 4,
        ("t_sum", ()): pytest.approx(2.65),
        ("t_count", ()): 4,
    }
    assert durations.count == 4


def test_histograms_of_one_family_are_distinguished_by_their_labels() -> None:
    first, second = DurationHistogram((1.0,)), DurationHistogram((1.0,))
    second.observe(3.0)
    text = render_histograms(
        Family("t", "histogram", "Time."), [(label_text(m="a"), first), (label_text(m="b"), second)]
    )
    read = samples(text)
    assert read["t_count", (("m", "a"),)] == 0
    assert read["t_count", (("m", "b"),)] == 1
    assert read["t_bucket", (("le", "1.0"), ("m", "b"))] == 0
    assert read["t_bucket", (("le", "+Inf"), ("m", "b"))] == 1
