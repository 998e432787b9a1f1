"""The modules that docs/stability.md calls public keep their names, and the reference describes them."""

import re
from importlib import import_module

import pytest

from docs.generate.markdown import DOCS

CONTRACTS = "accounts admin backups exchanges messaging mq queues results streams vhosts"
# A name leaves this table only with an upgrade step in the release notes.
PINNED = {
    "sybline": "AccessError AckError AuthenticationError BatchPublishError Binding BlockingBroker BlockingConsumer "
    "BlockingMessage BlockingPublisher Broker BrokerError CancelledJobs ClosedError Confirmation Consumer "
    "DeadLetter Death ExchangeInfo Headers Message "
    "PermissionDeniedError PublishError PublishKeywords QueueInfo RequestTimeoutError "
    "SendingPublisher Skipped TokenExpiredError UnavailableError connect "
    "HistoryFilter JobChange JobCounts JobFilter JobHistory JobInfo JobResult JobRun StoredJob",
    "sybline.celery": "BatchReport BatchTask UnsupportedBrokerError batch setup",
    "sybline.celery.beat": "Scheduler",
    "sybline.django": "DummyBackend ImmediateBackend SyblineBackend",
    "sybline.dramatiq": "JobCancelled JobMiddleware SyblineBroker UnsupportedBrokerError",
    "sybline.taskiq": "DuplicateJobError JobCancelledError JobReplacedError SyblineBroker WorkerLostError",
    "sybline.tracing": "instrument uninstrument",
    "sybline.testing": "broker",
    "sybline.testing.fixtures": "Job FixtureMember VirtualHost sybline_member sybline_vhost",
    "sybline.v1": " ".join(f"{name}_pb2 {name}_pb2_grpc" for name in CONTRACTS.split()),
}


def test_the_manual_lists_the_public_modules() -> None:
    assert re.findall(r"^\| `(sybline.*?)`", (DOCS / "stability.md").read_text(), re.MULTILINE) == list(PINNED)


@pytest.mark.parametrize("module", PINNED)
def test_public_module_exports_its_pinned_names_and_the_reference_has_them(module: str) -> None:
    names = PINNED[module].split()
    assert sorted(import_module(module).__all__) == sorted(names)
    assert all(getattr(__import__(module, fromlist=names), name) for name in names)
    reference = (DOCS / "reference/python.md").read_text()
    described = {name for name in names if re.search(rf"{module}\.{name}\b|`{name.removesuffix('_grpc')}`", reference)}
    assert described == set(names)
