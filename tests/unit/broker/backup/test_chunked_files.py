"""The files of a backup as a file system."""

from sybline.backup.chunked_files import ROOT, ChunkedFiles
from sybline.backup.manifest import BackedUpFile


def test_seeking_back_across_a_chunk_boundary_fetches_each_chunk_once() -> None:
    data, fetched = bytes(range(250)) * 20, []

    def fetch(_: BackedUpFile, number: int) -> bytes:
        fetched.append(number)
        return data[number * 1000 : (number + 1) * 1000]

    files = ChunkedFiles(fetch)
    files.set_files([BackedUpFile("log", tuple((str(number), 1000) for number in range(5)))])
    file = files.open(ROOT / "log")
    for offset in range(0, len(data), 300):
        assert file.read_at(offset, 500) == data[offset : offset + 500]
    files.close()
    assert fetched == [0, 1, 2, 3, 4]
