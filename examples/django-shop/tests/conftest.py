"""Each test gets its own virtual host on a real member. Run `pytest` in the shop's folder."""

import os

import django
import pytest
from celery.contrib.testing.worker import start_worker
from shop.celery import app

pytest_plugins = ["sybline.testing.fixtures"]

os.environ.update(SHOP_DATABASE=":memory:", AMQP_URL="memory://")
django.setup()


@pytest.fixture
def broker(sybline_vhost):
    sybline_vhost.use_celery(app)
    return sybline_vhost


@pytest.fixture
def worker(broker):
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        yield
