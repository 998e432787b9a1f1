"""`sybline recover`: the dry run and the conditions for a recovery."""

import os
import re
from pathlib import Path

import pytest

from sybline.cli.main import main
from sybline.membership.configuration import encode_configuration, static_configuration, with_cluster_uid
from sybline.replication.recovery.inspection import read_survivor
from sybline.storage.files import RealFiles
from sybline.storage.journal import COMMAND, CONFIGURATION, Entry, Journal, JournalOptions

CONFIGURATION_OF_FIVE = with_cluster_uid(static_configuration(range(1, 6)), 0xC0FFEE)
COMMAND_LINE = re.compile(r"^  sybline (recover .* --i-accept-data-loss [0-9a-f]+)$", re.MULTILINE)


def store(directory: Path, member: int, *, entries: int, term: int = 3) -> str:
    """Write the log of one member of a five-member cluster, and return its directory."""
    journal = Journal.open(directory, cluster_id="shop", member=member, options=JournalOptions(segment_bytes=65_536))
    journal.set_vote(term, None)
    journal.set_cluster_uid(CONFIGURATION_OF_FIVE.cluster_uid)
    payload = encode_configuration(CONFIGURATION_OF_FIVE)
    journal.append([Entry(1, 1, CONFIGURATION, payload)])
    journal.append([Entry(n, term, COMMAND, b"x") for n in range(2, entries + 1)])
    journal.sync()
    journal.close()
    return str(directory)


def test_dry_run_shows_the_surviving_members_the_possible_data_loss_and_the_recovery_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    one = store(tmp_path / "one", 1, entries=1_200)
    two = store(tmp_path / "two", 2, entries=1_100)
    assert main(["recover", one, two]) == 0
    shown = capsys.readouterr().out
    assert shown.splitlines()[:3] == [
        f"{one}: member 1 of cluster shop, 0000000000c0ffee",
        "  term 3; last entry 1,200 of term 3; checkpoint at 0",
        "  configuration 1: 1, 2, 3, 4, 5",
    ]
    assert "voters in the latest configuration: 5, the quorum is 3, here: 2" in shown
    assert "The longest log is that of member 1: it ends at entry 1,200 of term 3." in shown
    assert "acknowledged after entry 1,200 is lost" in shown
    assert "entries 1 to 1,200 count as committed" in shown
    [command] = COMMAND_LINE.findall(shown)
    assert command.startswith(f"recover {one} {two} --make-sole-voter {one} ")


def test_suggested_command_performs_the_recovery(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    one = store(tmp_path / "one", 1, entries=12)
    assert main(["recover", one]) == 0
    [command] = COMMAND_LINE.findall(capsys.readouterr().out)
    assert main(command.split()) == 0
    assert "done: member 1 is the only member of the new cluster" in capsys.readouterr().out
    assert read_survivor(RealFiles(), tmp_path / "one").configuration.ids == (1,)
    assert main(command.split()) == 1
    assert "1 of 1 voters survive, a quorum" in capsys.readouterr().err


def test_recovery_as_another_os_user_changes_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member could not read what that user writes."""
    one = store(tmp_path / "one", 1, entries=12)
    assert main(["recover", one]) == 0
    [command] = COMMAND_LINE.findall(capsys.readouterr().out)
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: owner + 1)
    assert main(command.split()) == 1
    assert f"belongs to user {owner}: run this command as that user" in capsys.readouterr().err
    assert read_survivor(RealFiles(), tmp_path / "one").configuration == CONFIGURATION_OF_FIVE


def test_recovery_requires_the_confirmation_token(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    one = store(tmp_path / "one", 1, entries=12)
    before = read_survivor(RealFiles(), tmp_path / "one")
    for token in ([], ["--i-accept-data-loss", "yes, gewiß"]):
        assert main(["recover", one, "--make-sole-voter", one, *token]) == 1
        [line] = capsys.readouterr().err.splitlines()
        assert line.startswith("sybline: the confirmation token does not match")
    assert read_survivor(RealFiles(), tmp_path / "one") == before


def test_make_sole_voter_option_must_name_one_of_the_given_data_directories(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    one = store(tmp_path / "one", 1, entries=12)
    assert main(["recover", one, "--make-sole-voter", str(tmp_path / "two")]) == 2
    assert "is not among the directories" in capsys.readouterr().err


def test_recovery_advises_a_normal_start_if_a_majority_survives(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directories = [store(tmp_path / str(n), n, entries=10 + n) for n in (1, 2, 3)]
    assert main(["recover", *directories]) == 0
    shown = capsys.readouterr().out
    assert "A majority is here, and has every committed entry: start these members" in shown
    assert not COMMAND_LINE.findall(shown)


@pytest.mark.parametrize("kind", ["missing", "empty", "foreign"])
def test_missing_empty_or_invalid_data_directory_gives_one_error_line(
    kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "data"
    if kind != "missing":
        path.mkdir()
    if kind == "foreign":
        (path / "IDENTITY").write_text("something else")
    assert main(["recover", str(path)]) == 1
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith(f"sybline: {path}")
