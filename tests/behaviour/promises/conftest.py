"""Runs each test of this folder on each row of `option_rows.py`."""

import pytest

from tests.support.amqp import serving_amqp
from tests.support.option_rows import ROWS, Scene


@pytest.fixture(params=[pytest.param(name, marks=pytest.mark.slow) for name in ROWS])
async def scene(request):
    async with serving_amqp() as amqp, amqp.api.client() as admin:
        made = Scene(amqp, admin, ROWS[request.param])
        async with made.broker as broker:
            await broker.create_queue("failed")
            await broker.create_exchange("dlx", "fanout")
            await broker.bind("failed", exchange="dlx")
            yield made
