"""An outage of the store, or another command, strikes at each request of each backup command.

By default, a seed chooses a few trials. BACKUP_TRIALS=1/1 runs all, and 2/8 the second eighth of them.
"""

import asyncio
import contextlib
import functools
import itertools
import os
import random
import secrets
import shutil
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from sybline.backup import locks, retries
from sybline.backup.repository import Repository, open_store
from sybline.cli.commands import backup_commands
from sybline.cli.main import build_parser
from tests.support import s3_server
from tests.support.cluster import ADMIN_PASSWORD, STEADY, Cluster
from tests.support.faulty_s3 import RESET, FaultyS3, Request
from tests.support.waiting import HANG_S

SHARE, SHARES = map(int, os.environ.get("BACKUP_TRIALS", "0/0").split("/"))
TRIALS = 5  # of each test otherwise
pytestmark = [pytest.mark.integration, *([pytest.mark.timeout(3600)] if SHARES else [])]
LOCATION = "s3://backups/orders"
# The store begins with four unverified backups, of which the first is pinned.
COMMANDS = {
    "take": "backup --keep 1 --server {server} --to",
    "take pinned": "backup --pin --server {server} --to",
    "list": "backup list --from",
    "verify": "backup verify --backup all --from",
    "prune": "backup prune --keep 1 --yes --from",
    "delete": "backup delete {1} --yes --from",
    "pin": "backup pin {1} --from",
    "unpin": "backup unpin {0} --from",
    "restore": "restore --if-none empty --from",
}
RIVALS = ("pin", "prune", "delete", "take pinned", "verify")
OUTAGE_REQUESTS = 8


class Site:
    """A member, and a store that can return to its first state. Commands run in this process, which saves imports."""

    def __init__(self, server: str, s3: FaultyS3, restored: Path) -> None:
        self.s3, self._server, self.restored = s3, server, restored
        self.repository = Repository(open_store(LOCATION, s3.endpoint))
        self._parser = build_parser(is_lazy=True)
        self.ids: list[str] = []
        for more in ("--pin", "", "", ""):
            assert self.run(f"backup {more} --server {server} --to") == 0
        self.ids = [each.id for each in self.repository.backups()]
        self._first = dict(s3.objects)
        self.rehearse = functools.cache(self._rehearse)

    def run(self, command: str, *more: str) -> int:
        words = COMMANDS.get(command, command).format(*self.ids, server=self._server).split()
        return backup_commands.run(self._parser.parse_args([*words, LOCATION, "--endpoint", self.s3.endpoint, *more]))

    def reset(self) -> None:
        self.s3.objects, self.s3.requests, self.s3.fault = dict(self._first), [], lambda _: None
        shutil.rmtree(self.restored, ignore_errors=True)

    def _rehearse(self, command: str) -> tuple[int, dict[int, bool]]:
        """Return the number of requests and the result of an undisturbed command."""
        self.reset()
        assert self.run(command) == 0
        return len(self.s3.requests), self.check()

    def trials(self, variants: Sequence[Any]) -> Iterator[tuple[str, int, Any]]:
        """Reset the store, and yield a command, the number of one of its requests, and a variant."""
        seed = int(os.environ.get("SEED") or secrets.randbits(31))
        points = [(command, point) for command in COMMANDS for point in range(self.rehearse(command)[0])]
        trials = [(*point, variant) for point in points for variant in variants]
        for trial in trials[SHARE - 1 :: SHARES] if SHARES else random.Random(seed).sample(trials, TRIALS):
            print(f"SEED={seed}: {trial}")
            self.reset()
            yield trial

    def fail(self, requests: range, fault: str | int) -> None:
        numbers = itertools.count()
        self.s3.fault = lambda _: fault if next(numbers) in requests else None

    def race(self, command: str, rival: str, is_due: Callable[[Request], bool]) -> tuple[int, int]:
        """Hold one request back until the rival has ended or waits for a lock, and return both exit statuses."""
        may_go_on, once, running = threading.Event(), threading.Lock(), []

        def notify(text: str) -> None:
            print(text)
            if text.startswith("waiting for another process"):
                may_go_on.set()

        def interfere(request: Request) -> None:
            if is_due(request) and once.acquire(blocking=False):
                running.append(pool.submit(self.run, rival))
                running[0].add_done_callback(lambda _: may_go_on.set())
                may_go_on.wait(HANG_S)

        with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as pool:
            patch.setattr(backup_commands, "_print_notice", notify)
            self.s3.fault = interfere
            status = self.run(command)
            self.s3.fault = lambda _: None
            return status, running[0].result(HANG_S) if running else self.run(rival)

    def check(self) -> dict[int, bool]:
        """Check that every backup is whole and none is called damaged. Return which are pinned, by their number."""
        self.s3.fault = lambda _: None
        assert not [key for key in self.s3.objects if key.endswith(".damaged")]
        listed, later = self.repository.backups(), itertools.count(len(self.ids))
        chunks, marks = (
            self.repository.chunks(listed[0].cluster_uid),
            self.repository.status_markers(listed[0].cluster_uid),
        )
        for each in listed:
            assert dict(each.read().manifest.chunks()).keys() <= chunks.keys(), each.id
        for record in self.restored.glob("group-0/RESTORED"):
            assert '"backup":null' not in record.read_text(), "a store with backups never looks empty"
        numbers = [self.ids.index(each.id) if each.id in self.ids else next(later) for each in listed]
        return {number: marks.has(each.id, "pinned") for number, each in zip(numbers, listed, strict=True)}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        source, restored = (
            stack.enter_context(Cluster(tmp_path_factory.mktemp("backup"), members=1, settings=STEADY))
            for _ in range(2)
        )
        asyncio.run(source.start_and_wait())
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        own = {"SYB_PASSWORD": ADMIN_PASSWORD, "AWS_MAX_ATTEMPTS": "1", "PYTEST_CURRENT_TEST": ""}
        patch.setattr(os, "environ", {**restored[1].environment, **s3_server.ENVIRONMENT, **own})
        patch.setattr(backup_commands, "open_store", functools.cache(open_store))
        patch.setattr(retries, "_FIRST_DELAY_S", 0.0002)
        patch.setattr(locks, "_POLL_S", 0.02)
        yield Site(source[1].address, stack.enter_context(FaultyS3()), restored[1].data_dir)


def test_backup_commands_succeed_despite_a_short_s3_outage(site: Site) -> None:
    for command, point, faults in site.trials([(503, 500, RESET)]):
        site.fail(range(point, point + OUTAGE_REQUESTS), faults[point % len(faults)])
        assert site.run(command) == 0
        assert site.check() == site.rehearse(command)[1]
        assert not site.s3.keys("locks")


def test_store_errors_beyond_the_retry_timeout_neither_corrupt_backups_nor_mark_them_damaged(site: Site) -> None:
    for command, point, (fault, requests) in site.trials([(503, 10**6), (500, 4), ("ExpiredToken", 1)]):
        expected = site.rehearse(command)[1]
        site.fail(range(point, point + requests), fault)
        status, found = site.run(command, "--retry-for", "1ms"), site.check()
        assert 0 in found
        assert max(found) >= 3
        assert status or expected.items() <= found.items()
        assert command == "take" or expected.keys() - {4} <= found.keys()
        assert not command.startswith("take") or (4 in found) == (status == 0), "a complete backup is no failure"


def test_concurrent_backup_commands_leave_backups_complete_and_never_delete_pinned_backups(site: Site) -> None:
    for command, point, rival in site.trials(RIVALS):
        statuses = site.race(command, rival, lambda _, point=point: len(site.s3.requests) > point)
        found = site.check()
        succeeded = [name for name, status in zip((command, rival), statuses, strict=True) if status == 0]
        assert {command, rival} - {*succeeded} <= {"pin", "delete", "verify"}, "only these can lose a race"
        assert max(found) >= 3
        assert command == "unpin" or found.get(0)
        assert "pin" not in succeeded or found.get(1)
        assert "delete" not in succeeded or 1 not in found
        assert "take pinned" not in succeeded or any(is_pinned for number, is_pinned in found.items() if number > 3)


@pytest.mark.parametrize(("method", "folder", "status"), [("GET", "chunks", 0), ("DELETE", "backups", 1)])
def test_pinning_a_backup_during_a_prune_either_preserves_it_or_fails(
    site: Site, method: str, folder: str, status: int
) -> None:
    site.reset()
    assert site.race("prune", "pin", lambda each: each.method == method and f"/{folder}/" in each.key) == (0, status)
    assert (1 in site.check()) == (status == 0)


def test_prune_keeps_older_backups_if_the_newest_is_deleted_concurrently(site: Site) -> None:
    site.reset()
    site.race("prune", "backup delete {3} --yes --from", lambda each: each.method == "PUT" and "/locks/" in each.key)
    assert [*site.check()] == [0, 1, 2]


def test_expired_s3_token_makes_verify_report_backups_as_unverified_instead_of_damaged(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    site.reset()
    site.s3.fault = lambda each: "ExpiredToken" if "/chunks/" in each.key or site.ids[0] in each.key else None
    assert site.run("verify") == 1
    assert capsys.readouterr().out.count("NOT VERIFIED") == len(site.check())
