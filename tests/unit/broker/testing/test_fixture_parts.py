"""The parts of the pytest fixtures that need no member."""

import pytest
from celery import Celery

from sybline.config.compat.original_names import variables_that_set
from sybline.config.keys import KEYS
from sybline.testing import member_process
from sybline.testing.frameworks import celery_at
from sybline.testing.job_names import JobNames


def test_application_keeps_no_connection_of_the_previous_broker():
    def hosts():
        return {app.pool.connection.hostname, app.amqp.producer_pool.connections.connection.hostname}

    app = Celery(broker="memory://own", set_as_current=False)
    assert hosts() == {"own"}
    with celery_at(app, "memory://test", JobNames()):
        assert hosts() == {"test"}
    assert hosts() == {"own"}


def test_no_variable_of_the_application_configures_the_member():
    assert [each for each in variables_that_set(tuple(KEYS)) if not member_process.SETTING_VARIABLES.match(each)] == []


@pytest.mark.parametrize("name", ["sync", "tasks.sync", "shop.tasks.snyc", "shop.nothing"])
def test_wrong_name_is_an_error_and_a_foreign_one_a_warning(name):
    (names := JobNames()).registries.append(lambda: ["shop.tasks.sync"])
    names.check("shop.tasks.sync")
    with pytest.raises(ValueError, match=f"no task or actor is named '{name}'"):
        names.check(name)
    for foreign in ("billing.charge", "charge_card"):
        with pytest.warns(UserWarning, match="known_names"):
            names.check(foreign)


@pytest.mark.parametrize(
    ("variable", "value", "error"),
    [
        ("SYBLINE_TEST_URL", "amqp://a:b@127.0.0.1", "SYBLINE_TEST_URL must be like sybline://"),
        ("SYBLINE_TEST_URL", "sybline://a:b@127.0.0.1/shop", "no virtual host"),
        ("SYBLINE_TEST_PROGRAM", "/missing", "no such program"),
        ("PATH", "/missing", "need a broker"),
    ],
)
def test_missing_broker_is_explained(monkeypatch, tmp_path, variable, value, error):
    monkeypatch.setattr(member_process, "find_spec", lambda _: None)
    monkeypatch.setenv(variable, value)
    with pytest.raises((ValueError, RuntimeError), match=error):
        member_process.open_member(tmp_path)
