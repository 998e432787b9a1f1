"""`sybline recover`: bootstraps a new cluster from one surviving member after a permanent loss of the quorum."""

import argparse
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sybline.cli.arguments import add_command
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS
from sybline.errors import FailStop
from sybline.util.shell import format_command
from sybline.util.text import format_count, trim_path

if TYPE_CHECKING:  # `--help` needs none of these
    from sybline.membership.configuration import Configuration
    from sybline.replication.recovery.forced_configuration import SurvivorComparison
    from sybline.replication.recovery.inspection import Survivor
    from sybline.storage.files import Files

_EXAMPLES: Final = """\
examples:
  sybline recover /data/member-1                        dry run: show the survivor's data and what is lost
  sybline recover /data/member-1 /data/member-4         find the survivor with the longest log
  sybline recover /data/member-1 --make-sole-voter /data/member-1 --i-accept-data-loss TOKEN

The members must be stopped. Nothing is changed without --make-sole-voter. If a majority can still be started, start it
instead. The command also skips damaged log entries of which no member has a good copy.
Read docs/operations/without-kubernetes.md first, and back up the directory.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands,
        "recover",
        "recover from a permanent loss of the quorum",
        description="Show the data of survivors, or make one of them the only member of a new cluster.",
        examples=_EXAMPLES,
    )
    parser.add_argument(
        "directories",
        nargs="+",
        type=trim_path,
        metavar="DIR",
        help="data directories of all survivors (member.data_dir)",
    )
    parser.add_argument(
        "--make-sole-voter",
        type=trim_path,
        metavar="DIR",
        help="make the member of this directory the only voter of a new cluster",
    )
    parser.add_argument(
        "--i-accept-data-loss",
        metavar="TOKEN",
        default="",
        help="token from the dry run; accepts the data loss that it describes",
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Compare the surviving data directories and, with --make-sole-voter, recover. Return the exit status."""
    chosen: Path | None = arguments.make_sole_voter
    if chosen is not None and chosen not in arguments.directories:
        print(f"sybline: --make-sole-voter: {chosen} is not among the directories", file=sys.stderr)
        return WRONG_ARGUMENTS_STATUS

    from sybline.replication.recovery.forced_configuration import (
        RecoveryRefused,
        check_chosen_survivor,
        compare_survivors,
        make_sole_voter,
    )
    from sybline.replication.recovery.inspection import read_survivor
    from sybline.storage.errors import CorruptData, DirectoryInUse
    from sybline.storage.files import RealFiles

    files = RealFiles()
    try:
        survivors = [read_survivor(files, directory) for directory in arguments.directories]
        outlook = compare_survivors(survivors)
        print(_describe_recovery_options(files, outlook))
        if chosen is not None:
            survivor = survivors[arguments.directories.index(chosen)]
            check_chosen_survivor(outlook, survivor, arguments.i_accept_data_loss)
            _require_directory_owner(chosen)
            others = [each for each in survivors if each is not survivor]
            print(_describe_result(survivor, make_sole_voter(files, survivor, others=others)))
    except BrokenPipeError:  # `main` handles it
        raise
    except (CorruptData, DirectoryInUse, FailStop, RecoveryRefused, OSError) as error:
        print(f"sybline: {' '.join(str(error).split())}", file=sys.stderr)
        return 1
    return 0


def _require_directory_owner(directory: Path) -> None:
    """Check that this user owns the data directory, so that the member can read the files written here.

    Raises:
        RecoveryRefused: another user owns the directory's files.
    """
    from sybline.replication.recovery.forced_configuration import RecoveryRefused
    from sybline.storage.data_directory import identity_path
    from sybline.storage.files import RealFiles

    owner = identity_path(RealFiles(), directory).stat().st_uid
    if os.geteuid() != owner:
        raise RecoveryRefused(f"{directory} belongs to user {owner}: run this command as that user")


def _describe_result(survivor: "Survivor", made: "Configuration") -> str:
    return (
        f"\ndone: member {survivor.member} is the only member of the new cluster {made.cluster_uid:016x} "
        f"(configuration {made.version}).\nStart it, then add new members with empty directories: "
        "sybline members add HOST:PORT.\nAll other old members must be wiped; none of them can join again."
    )


def _describe_recovery_options(files: "Files", outlook: "SurvivorComparison") -> str:
    from sybline.replication.recovery.forced_configuration import confirmation_token

    best = outlook.best
    lines = [line for each in outlook.survivors for line in _describe_survivor(each)]
    lines.append(
        f"voters in the latest configuration: {outlook.voters}, the quorum is {outlook.quorum}, "
        f"here: {outlook.voters_here}"
    )
    if outlook.can_start_without_recovery:
        lines.append("A majority is here, and has every committed entry: start these members, do not recover.")
        lines.append("They repair damaged files by themselves. Message bodies in cold files were not checked.")
        return "\n".join(lines)
    flags = "--make-sole-voter", best.directory, "--i-accept-data-loss", confirmation_token(best)
    lines += [
        *(_describe_damage(files, outlook) if outlook.is_damaged else _describe_longest_log(best)),
        "- the cluster gets a new UID: no other old member can ever join again.",
        "",
        "If no other copy can be brought back, and the directory is backed up:"
        if outlook.is_damaged
        else "If the missing members are permanently lost, and the directory is backed up:",
        "  " + format_command("sybline", "recover", *(each.directory for each in outlook.survivors), *flags),
    ]
    return "\n".join(lines)


def _describe_damage(files: "Files", outlook: "SurvivorComparison") -> list[str]:
    joined = outlook.merged_log
    lines = [
        "",
        f"If member {outlook.best.member} becomes the only member, with the intact entries of all directories:",
    ]
    if gaps := [gap for gap in joined.gaps if gap.first <= gap.last]:
        spans = ", ".join(f"{gap.first:,}" + (f" to {gap.last:,}" if gap.last > gap.first else "") for gap in gaps)
        lines += [
            f"- these entries have no good copy, and are lost: {spans}. Each may have held publishes, acks or changes "
            "of queues, users and permissions.",
            "- later entries are applied without them: stream offsets may shift, and acked messages may come back.",
            *_describe_replay(files, outlook),
        ]
    return [
        *lines,
        f"- whatever was acknowledged after entry {joined.runs[-1].last:,} is lost. The data here does not show "
        "whether there is any. All entries up to there count as committed.",
    ]


def _describe_replay(files: "Files", outlook: "SurvivorComparison") -> list[str]:
    from sybline.replication.recovery.damaged_logs import preview_replay
    from sybline.state_machine.gaps.replay import LOST_VHOST_PREFIX
    from sybline.state_machine.versions import KNOWN

    machine = preview_replay(files, outlook.best, outlook.survivors)
    kept = [
        f"- {format_count(each.messages, 'message')} cannot be placed or safely deleted, and will be kept in the queue "
        f"{each.queue}{f' of the virtual host {each.vhost}' if each.vhost else ''}."
        for each in machine.count_kept_messages()
    ]
    return [
        *(kept or ["- no later message has to be kept aside."]),
        *(
            f"- a virtual host has lost its name, and will be called {name}."
            for name in machine.vhost_names().values()
            if name.startswith(LOST_VHOST_PREFIX)
        ),
        f"- the state gets version {KNOWN}: no release that knows less can use it.",
    ]


def _describe_longest_log(best: "Survivor") -> list[str]:
    return [
        f"The longest log is that of member {best.member}: it ends at entry {best.last_index:,} of term "
        f"{best.last_term}.",
        "",
        "If it becomes the only member:",
        f"- what the missing members acknowledged after entry {best.last_index:,} is lost: publishes, "
        "acks, everything. The data here does not show whether there is any.",
        f"- entries {best.checkpoint_index + 1:,} to {best.last_index:,} count as committed, even those that "
        "were never acknowledged; the entries before them were certainly committed."
        if best.checkpoint_index < best.last_index
        else f"- all entries up to {best.last_index:,} were certainly committed, and stay.",
    ]


def _describe_survivor(each: "Survivor") -> list[str]:
    configuration = each.configuration
    members = ", ".join(
        f"{info.id}{f' ({info.name})' if info.name else ''}{'' if info.voter else ' learner'}"
        for info in configuration.members
    )
    own = configuration.get(each.member)
    name = f" ({own.name})" if own is not None and own.name else ""
    return [
        f"{each.directory}: member {each.member}{name} of cluster {each.identity.cluster_id}, {each.cluster_uid:016x}",
        f"  term {each.term}; last entry {each.last_index:,} of term {each.last_term}; "
        f"checkpoint at {each.checkpoint_index:,}",
        f"  configuration {configuration.version}: {members or 'no member'}",
        *([f"  damaged: {each.damage}"] if each.damage else []),
    ]
