"""The checker of the AMQP test programs detects each kind of fault."""

import sys
from pathlib import Path

import pytest

from tests.interop.amqp_suites.programs.checker import Program, ProgramError, check

pytestmark = pytest.mark.slow

# Consumes ten messages before the kill and the others after the stop. No broker is involved.
PROGRAM = """
from tests.interop.amqp_suites.programs import events
events.PUBLISH_INTERVAL_S = 0.001
for number in events.numbers():
    events.record("sent", number)
    events.record("confirmed", number)
    if number < 10:
        events.record("consumed", number)
lost = []
{fault}
for late in range(10, number + 1):
    if late not in lost:
        events.record("consumed", late)
events.finish()
"""


class Broker:
    urls = ["amqp://follower", "amqp://leader"]
    kills = 0

    def kill_leader(self) -> None:
        self.kills += 1


def program(fault: str, *, at_leader: bool = False) -> Program:
    return Program(lambda _: [[sys.executable, "-c", PROGRAM.format(fault=fault)]], at_leader=at_leader)


def test_checker_passes_if_every_confirmed_message_is_consumed_even_with_duplicates(tmp_path: Path) -> None:
    broker = Broker()
    assert "1 duplicates" in check(program("events.record('consumed', 3)"), broker, tmp_path / "run")
    assert broker.kills == 1


def test_checker_fails_if_a_confirmed_message_is_lost(tmp_path: Path) -> None:
    with pytest.raises(ProgramError, match=r"delivery of every .* 1 confirmed but not consumed \(such as 42\)"):
        check(program("lost = [42]"), Broker(), tmp_path / "run", deadline_s=3)


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("events.record('consumed', 'other')", "not sent to them"),
        ("events.record('sent', 'nacked')", "did not confirm every message"),
        ("events.record('reconnected')", "connection to a follower was closed"),
        ("events.record('error', 'too early')", "reported: too early"),
        ("print('ERROR: connection lost')", "has an error: ERROR: connection lost"),
        ("raise SystemExit(3)", "ended with status 3"),
    ],
)
def test_checker_fails_each_kind_of_misbehaving_client_program(tmp_path: Path, fault: str, error: str) -> None:
    with pytest.raises(ProgramError, match=error):
        check(program(fault), Broker(), tmp_path / "run")


def test_checker_fails_a_client_that_never_reconnects_after_the_leader_is_killed(tmp_path: Path) -> None:
    with pytest.raises(ProgramError, match="never reconnected"):
        check(program("", at_leader=True), Broker(), tmp_path / "run")
