"""An empty backup repository."""

from pathlib import Path

import pytest

from sybline.backup.repository import Repository
from sybline.backup.store import DirectoryStore


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(DirectoryStore(tmp_path))
