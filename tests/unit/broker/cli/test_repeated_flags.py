"""A repeated flag is applied or rejected, never dropped."""

import argparse

import pytest

from sybline.cli.commands.filter_flags import add_filter_flags
from sybline.cli.main import build_parser

PARSER = build_parser(is_lazy=True)


@pytest.mark.parametrize(
    "line",
    [
        "queues purge q --group a --group=b",
        "queues purge q --reason expired --reason overflow",
        "queues purge q --header task=mail --header task=sync",
        "queues redrive q --count 1 --count 9",
        "exchanges unbind e --queue a --queue b",
        "settings set queues.max_bytes=1 queues.bytes=2",  # These are no flags.
    ],
)
def test_second_value_of_a_flag_that_selects_what_is_deleted_or_moved_is_rejected(
    line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        PARSER.parse_args(line.split())
    assert "give only one" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["purge", "redrive"])
def test_no_filter_is_overridden_by_a_second_value(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    add_filter_flags(filters := argparse.ArgumentParser(add_help=False))
    for flag in {each.option_strings[0] for each in filters._actions} - {"--header", "--state"}:  # These are lists.
        values = ("failed", "waiting") if flag == "--job-state" else ("1h", "2h")
        with pytest.raises(SystemExit, match="2"):
            PARSER.parse_args(["queues", command, "q", *(f"{flag}={each}" for each in values)])
        assert "give only one" in capsys.readouterr().err, flag


@pytest.mark.parametrize(
    ("line", "name", "value", "warns"),
    [
        ("queues purge q --yes --group a --yes --group a", "group", "a", False),
        ("queues purge q --id 1 --id 2", "id", [1, 2], False),
        ("queues purge q --header a=1 --header b=2", "header", [("a", "1"), ("b", "2")], False),
        ("queues pause q --group a --group=b", "group", "b", True),
        ("queues peek q --job a --job b", "job", "b", True),
        ("queues redrive q --to a --to b", "to", "b", True),
        ("queues purge q --vhost a --vhost b", "in_vhost", "b", True),
        ("queues update q --single-active-consumer --no-single-active-consumer", "single_active_consumer", False, True),
        ("queues update q --no-dead-letter-exchange --dead-letter-exchange a", "dead_letter_exchange", "a", True),
        ("queues list --user wrapper --user own", "user", "own", True),
        ("queues list --vhost wrapper --vhost own", "in_vhost", "own", True),
    ],
)
def test_lists_and_equal_values_apply_and_any_other_flag_is_overridden_with_a_warning(
    line: str, name: str, value: object, warns: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert getattr(PARSER.parse_args(line.split()), name) == value
    assert ("the last one applies" in capsys.readouterr().err) == warns
