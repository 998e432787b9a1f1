"""The services of one member, built once for all its adapters."""

from sybline.delivery.bodies import BodyReader
from sybline.service.accounts import AccountOperations
from sybline.service.activity import ActivityDirectory
from sybline.service.cancelling import Cancelling
from sybline.service.consumers import ConsumerDirectory
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.service.history_merging import HistoryMerger
from sybline.service.job_figures import JobFigures
from sybline.service.missing_frames import MissingFrames
from sybline.service.permissions import PermissionOperations
from sybline.service.positions import HistoryMarks
from sybline.service.results import ResultOperations
from sybline.service.scans import Scanner
from sybline.service.streams import StreamOperations
from sybline.service.waiters import LongLivedCalls


class MemberServices:
    """The services that protocol adapters call."""

    def __init__(self, api_context: ApiContext) -> None:
        self.api_context = api_context
        self.gate = Gate(api_context)
        self.marks = HistoryMarks(api_context)
        self.missing_frames = MissingFrames(api_context.clock)
        self.accounts = AccountOperations(self.gate)
        self.permissions = PermissionOperations(api_context, self.gate)
        budget = api_context.in_flight.budget
        self.bodies = _build_body_reader(api_context, budget.body_cache_bytes, budget.entry_map_bytes)
        self.streams = StreamOperations(api_context, self.gate)
        scanned = _build_body_reader(api_context, budget.body_cache_bytes // 2, budget.entry_map_bytes // 8)
        self.scanner = Scanner(api_context, scanned, self.streams)
        self.history_merger = HistoryMerger(api_context.log, self.scanner)
        self.directory = ConsumerDirectory(api_context)
        self.gate.multiplexer.jobs.name_worker = self.directory.client_name
        self.cancelling = Cancelling(api_context, self.gate, self.scanner, self.directory)
        self.activity = ActivityDirectory(api_context, self.gate.multiplexer.traffic)
        self.job_figures = JobFigures(api_context, self.gate.multiplexer.jobs, self.activity)
        self.long_calls = LongLivedCalls(api_context.machine, api_context.room)
        self.results = ResultOperations(api_context, self.gate, self.bodies, self.long_calls)


def _build_body_reader(api_context: ApiContext, cache_bytes: int, map_bytes: int) -> BodyReader:
    return BodyReader(
        api_context.log.payload,
        api_context.log.read_ahead,
        api_context.machine,
        is_in_memory=api_context.log.is_in_memory,
        report_missing_body=api_context.log.report_missing_body,
        in_flight=api_context.in_flight,
        cache_bytes_max=cache_bytes,
        stored=api_context.log,
        map_bytes_max=map_bytes,
    )
