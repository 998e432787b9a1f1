"""Lets the releases write the logs of new or changed scenarios, and deletes those of removed ones."""

import lzma

from tests.unit.broker.state_machine.releases.script import LOGS, load_scenarios

LOGS.mkdir(exist_ok=True)
scenarios = load_scenarios()
for each in scenarios:
    if not each.is_pinned():
        each.path.write_bytes(lzma.compress(each.write_with_release()))
        print("wrote", each.path)
for path in set(LOGS.iterdir()) - {each.path for each in scenarios}:
    path.unlink()
    print("deleted", path)
