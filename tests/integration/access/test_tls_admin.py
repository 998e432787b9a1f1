"""The operator's calls to members over TLS: at any address, under one name, and with its certificate if required."""

import asyncio
from pathlib import Path

import pytest

from sybline.client.connections.access import Certificates
from sybline.v1.admin_pb2 import MemberStatusRequest
from sybline.v1.admin_pb2_grpc import AdminStub
from sybline_operator.cluster.broker_admin import GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials
from tests.support.certificates import DAY_S, Authority, SecretVolume
from tests.support.channels import Trust
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
HOST = "orders.shop.svc"
CA = Authority()


def channel(shown_by: Authority, trusted: Authority, host: str = HOST) -> Certificates:
    pair = shown_by.issue(identity="")
    return Certificates(trusted.pem, pair.certificate, pair.key, server_name=host)


def sees_members(cluster: Cluster, tls: Certificates | None) -> bool:
    admin = GrpcAdmin(cluster.addresses, Credentials(ADMIN, ADMIN_PASSWORD), tls)
    try:
        return admin.membership() is not None
    finally:
        admin.close()


async def test_operator_reaches_members_over_tls_only_if_both_sides_trust_each_other(tmp_path: Path) -> None:
    pair = CA.issue(hosts=(HOST, "127.0.0.1", "localhost"))
    volume = SecretVolume(tmp_path / "tls", pair, CA)
    settings = {"TLS_ENABLED": "true", "TLS_CLIENT_AUTH": "required", "TLS_CERT_DIR": str(volume.directory)}
    client = CA.issue(identity="")
    trust = Trust(CA.pem, client.certificate, client.key)
    other = Authority()
    with Cluster(tmp_path, settings=settings, trust=trust) as cluster:
        await cluster.start_and_wait()
        every = channel(CA, CA)
        await wait_until(lambda: asyncio.to_thread(sees_members, cluster, every), what="an answer to the operator")
        for wrong, tls in {
            "members of another CA": channel(CA, other),
            "a pair of another CA": channel(other, CA),
            "another name": channel(CA, CA, "others.shop.svc"),
            "in plain text": None,
        }.items():
            assert not await asyncio.to_thread(sees_members, cluster, tls), wrong
        async with await logged_in(cluster.addresses[0], trust=trust) as client:
            status = await AdminStub(client.channel).MemberStatus(MemberStatusRequest(), metadata=client.metadata)
    assert [(each.usage, each.ends_soon) for each in status.certificates] == [("clients", False), ("peers", False)]
    assert all(0 < each.ends_in_ms <= DAY_S * 1000 for each in status.certificates)
