"""The jobs that were cancelled while a consumer had them."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from sybline.jobs.cancelling import CancelNotice
from sybline.v1 import streams_pb2 as pb

_KEPT_MAX: Final = 20_000  # Twice the highest prefetch.


class CancelNotices:
    """Those of one consumer. Its event loop changes them, and any thread may read `by_id`."""

    def __init__(self) -> None:
        # What the next RPC tells its member. Whoever fills `stops` sets it to "" first.
        self.cannot_stop = "only the asyncio client's `Consumer.run` can interrupt a handler"
        self.by_id: OrderedDict[int, CancelNotice] = OrderedDict()
        self.stops: dict[int, Callable[[], object]] = {}  # By the id of a running message. Each is removed when called.

    def add(self, notice: pb.CancelNotice) -> None:
        """Note cancelled messages, and stop them if that was asked for."""
        for each in notice.ids:
            self.by_id[each] = CancelNotice(notice.by, notice.terminate)
            if notice.terminate and (stop := self.stops.pop(each, None)) is not None:
                stop()
        while len(self.by_id) > _KEPT_MAX:
            self.by_id.popitem(last=False)
