"""A cold file's header tells damage, which a repair overwrites, from another file, which it must keep."""

from contextlib import closing
from pathlib import Path

import pytest

from sybline.storage.cold.cold_file import MAGIC, ColdFileName, FileOwner, encode_cold_header, load_cold_header
from sybline.storage.errors import CorruptData, MisplacedFile
from sybline.storage.files import RealFiles


@pytest.mark.parametrize(("magic", "expected"), [(b"SYBLLOG\n", MisplacedFile), (bytes(8), CorruptData)])
def test_only_the_magic_number_of_another_kind_means_a_misplaced_file(
    tmp_path: Path, magic: bytes, expected: type
) -> None:
    owner, name, path = FileOwner(bytes(16), 0), ColdFileName(1, 2, 1), tmp_path / "cold"
    path.write_bytes(encode_cold_header(owner, name, seed=7).replace(MAGIC, magic))
    with closing(RealFiles().open(path)) as file, pytest.raises(CorruptData, match="wrong magic number") as raised:
        load_cold_header(file, path, owner, name)
    assert raised.type is expected
