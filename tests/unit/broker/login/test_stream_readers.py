"""Readers of a stream whose session ends."""

from pathlib import Path

import pytest

import sybline
from tests.support.examples import receive
from tests.support.python_client import connect
from tests.unit.broker.login.login_site import Site

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_reader_resumes_after_token_expiry_unless_its_stream_was_recreated(
    site: Site, tmp_path: Path, is_replaced: bool
) -> None:
    (path := tmp_path / "token").write_text(site.provider.token(2))
    async with connect(site.api) as admin, sybline.connect(site.api.address, token_file=path) as broker:
        await admin.create_queue("s", queue_type="stream")
        await admin.publish("s", b"old")
        async with broker.consume("s", start="first") as reader:
            await (await receive(reader)).ack()
            async with broker._connection.login.lock:  # It keeps the reader from reconnecting.
                site.api.log.advance(3)
                path.write_text(site.provider.token())
                if is_replaced:
                    await admin.delete_queue("s")
                    await admin.create_queue("s", queue_type="stream")
                for body in (b"first", b"second"):
                    await admin.publish("s", body)
            if is_replaced:
                with pytest.raises(sybline.BrokerError, match="does not exist"):
                    await receive(reader)
            else:
                assert (await receive(reader)).body == b"first"
