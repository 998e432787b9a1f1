"""The data of every release has each kind of stored thing, so that the state digests cover the transient ones too."""

from pathlib import Path
from typing import Final

import pytest

from sybline.state_machine import versions
from tests.support import stored_releases
from tests.support.stored_releases import MEMBERS, RESTORED, since
from tests.upgrades.stored.inventory import list_possible, list_stored

pytestmark = pytest.mark.integration
NOT_STORED: Final = {
    # They come before the first checkpoint, which has only their effects.
    *("BootstrapAdmin", "AdoptSettings", "MergeJobRuns"),
    # Timing decides whether a run has these.
    *("Tick", "Renew", "AnnounceConsumers", "EnqueueBatch", "ConsumerBatch"),
    # These need damage, a defect, a full disk, a dead member, other costs of hashes, or a long wait.
    *("DiscardLost", "QueuePage.discarded", "Root.internal_errors", "SetLowDiskCaps", "KeepExchange"),
    *("RenewPasswordHash", "EndGracePeriods"),
    # These need more work than one entry or one budget allows, or a checkpoint in the middle of it.
    *("EnqueuePart", "Root.turns", "QueuePage.surplus", "QueuePage.found_keys", "QueuePage.error_trimming"),
}


def list_gaps(version: int) -> set[str]:
    """Return what the data of one state version lacks besides, although its format has it."""
    kinds = set()
    if version == versions.FIRST:  # It has no calls for these.
        kinds |= {"DeleteRole", "Purge", "Redrive", "Reject", "SetQueueAccess"}
        kinds |= {"QueuePage.consumers", "QueuePage.producers"}
    if version < 3:  # Only a restore puts it behind a checkpoint.
        kinds |= {"RaiseVersion"}
    if version >= versions.QUEUE_DEFINITIONS:  # `definitions` has replaced them.
        kinds |= {"QueuePage.declaration", "QueuePage.declared", "QueuePage.declared_features"}
    if version == versions.FLOW_CONTROL:  # `contents.py` limits groups only from the next version on.
        kinds |= {"QueuePage.turns"}
    if version == versions.ORPHANS:  # Likewise, it claims an orphan before the kill only from the next one on.
        kinds |= {"ClaimOrphan"}
    return kinds


@pytest.mark.parametrize("release", since(1))
def test_stored_data_has_each_kind_that_its_release_can_store(release: str, tmp_path: Path) -> None:
    manifest = stored_releases.load(release)
    manifest.unpack(MEMBERS, tmp_path)
    if manifest.restored:
        manifest.unpack(RESTORED, tmp_path)
    stored = {kind for name in ("member-1", *manifest.restored) for kind in list_stored(tmp_path / name)}
    expected = list_possible(manifest.state_version) - NOT_STORED - list_gaps(manifest.state_version)
    assert expected - stored == set()
