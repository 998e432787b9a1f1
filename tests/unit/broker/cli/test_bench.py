"""The statistics and argument validation of `sybline bench`."""

import random

import pytest

from sybline.cli.bench.figures import BenchResults, Latencies
from sybline.cli.main import main
from tests.support.ports import free_port


def test_percentiles_are_accurate_to_one_percent() -> None:
    seed = random.randrange(10**6)
    print("seed", seed)
    rng = random.Random(seed)
    times = sorted(rng.lognormvariate(-6, 2) for _ in range(5_000))
    latencies = Latencies()
    for seconds in rng.sample(times, len(times)):
        latencies.add(seconds)
    for percent, exact in ((50, times[2_499]), (99, times[4_949]), (99.9, times[4_994]), (100, times[-1])):
        assert latencies.percentile_s(percent) == pytest.approx(exact, rel=0.01)
    lines = [line.split() for line in latencies.histogram()]
    assert sum(int(line[4].replace(",", "")) for line in lines) == len(times)


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["publish", "--size", "1024,0"], "--size: '0' is not allowed; allowed: a whole number from 1"),
        (["latency", "--size", "7"], "--size: '7' is not allowed; allowed: a whole number from 8"),
        (["publish", "--count", "5", "--seconds", "5"], "--seconds: not allowed with argument --count"),
        (["publish", "--no-wait", "--in-flight", "5"], "--in-flight: not allowed with argument --no-wait"),
        (["fleet", "--prefetch", "0"], "--prefetch: '0' is not allowed; allowed: a whole number from 1"),
        (["consume", "--producers", "2"], "unrecognized arguments: --producers 2"),
    ],
)
def test_invalid_arguments_are_reported(arguments: list[str], told: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["bench", *arguments])
    assert ended.value.code == 2
    assert told in capsys.readouterr().err


def test_bench_fleet_rejects_fewer_consumers_than_queues(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "unused")
    assert main(["bench", "fleet", "--queues", "51", "--server", f"127.0.0.1:{free_port()}"]) == 2
    assert "--queues 51 needs at least as many consumers, but --consumers is 50" in capsys.readouterr().err


@pytest.mark.parametrize(("cores", "is_advised"), [(0.3, False), (0.95, True)])
def test_bench_fleet_advises_more_processes_if_its_own_cpu_use_is_near_one_core(cores: float, is_advised: bool) -> None:
    shown = BenchResults("fleet", 200, 50, messages=10, seconds=1.0, client_cores=cores).show("text")
    assert f"this process used {cores:.2f} cores" in shown
    assert ("run several at once" in shown) == is_advised
