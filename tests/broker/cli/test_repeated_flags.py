"""A repeated flag is applied or rejected, never dropped."""

import pytest

from sybline.cli.main import build_parser

PARSER = build_parser(is_lazy=True)


@pytest.mark.parametrize(
    "line",
    [
        "queues pause q --group a --group=b",
        "queues purge q --reason expired --reason overflow",
        "queues purge q --header task=mail --header task=sync",
        "queues redrive q --to a --to b",
        "queues update q --single-active-consumer --no-single-active-consumer",
        "queues update q --dead-letter-exchange a --no-dead-letter-exchange",
        "settings set queues.max_bytes=1 queues.bytes=2",
        "backup --keep 9 create --keep 1",
    ],
)
def test_second_value_is_rejected(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        PARSER.parse_args(line.split())
    assert "give only one" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "name", "value", "warns"),
    [
        ("queues purge q --yes --group a --yes --group a", "group", "a", False),
        ("queues purge q --id 1 --id 2", "id", [1, 2], False),
        ("queues purge q --header a=1 --header b=2", "header", [("a", "1"), ("b", "2")], False),
        ("queues list --user wrapper --user own", "user", "own", True),
        ("queues list --vhost wrapper --vhost own", "in_vhost", "own", True),
        ("backup --server a:1 create --server b:1", "server", ["b:1"], True),
    ],
)
def test_lists_and_equal_values_apply_and_a_connection_flag_is_overridden_with_a_warning(
    line: str, name: str, value: object, warns: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert getattr(PARSER.parse_args(line.split()), name) == value
    assert ("the last one applies" in capsys.readouterr().err) == warns
