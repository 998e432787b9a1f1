"""Members whose wall clocks can jump."""

from tests.support.cluster import Cluster
from tests.support.disk_shim import DiskShim


class Clocks:
    """The wall clock of each member of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._shims = {
            number: DiskShim(member.data_dir, is_recording=False) for number, member in cluster.members.items()
        }
        for number, member in cluster.members.items():
            member.environment |= self._shims[number].environment()

    def jump(self, member: int, seconds: int) -> None:
        self._shims[member].control.wall_clock_s += seconds
