"""Lets a release write its random logs, and the logs of its new or changed scenarios. Deletes those of removed ones."""

import argparse
import lzma
import sys

from tests.support.released_logs import record, recordings_path, state_version_of
from tests.support.releases import LATEST
from tests.unit.broker.state_machine.releases.script import LOGS, load_scenarios

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("commit", nargs="?", default=LATEST, help="of the release; CHANGELOG.md lists them")
commit = parser.parse_args().commit
version, scenarios = state_version_of(commit), load_scenarios()
if not recordings_path(version).exists():
    record(commit, version)
    print("wrote", recordings_path(version))
changed = [each for each in scenarios if not each.is_pinned()]
for each in changed:
    if each.writer_version == version:
        each.path.write_bytes(lzma.compress(each.write_with_release(commit)))
        print("wrote", each.path)
for path in set(LOGS.iterdir()) - {each.path for each in scenarios}:
    path.unlink()
    print("deleted", path)
if others := [f"{each.name} (state version {each.writer_version})" for each in changed if not each.is_pinned()]:
    sys.exit(f"another release must write {', '.join(others)}: .venv/bin/python -m {__spec__.parent} COMMIT")
