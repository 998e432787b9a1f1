"""Fixtures for pytest. A project turns them on with `pytest_plugins = ["sybline.testing.fixtures"]`.

They are no entry point of the package, because pytest would then import them in every project that has Sybline.
"""

from collections.abc import Iterator

import pytest

from sybline.testing.member_process import FixtureMember, open_member
from sybline.testing.queued_jobs import Job
from sybline.testing.virtual_host import VirtualHost, temporary_vhost

__all__ = ["FixtureMember", "Job", "VirtualHost", "sybline_member", "sybline_vhost"]


@pytest.fixture(scope="session")
def sybline_member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FixtureMember]:
    """A real member on free ports, for all tests of this pytest process, or that of `SYBLINE_TEST_URL`."""
    with open_member(tmp_path_factory.mktemp("sybline")) as member:
        yield member


@pytest.fixture
def sybline_vhost(sybline_member: FixtureMember) -> Iterator[VirtualHost]:
    """An empty virtual host, which is deleted after the test."""
    with temporary_vhost(sybline_member) as vhost:
        yield vhost
