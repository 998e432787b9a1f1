"""A queue that Sybline creates is as private as its source (A-13)."""

import pytest

from sybline.service.error_mapping import rejection_error
from sybline.state_machine import commands as c
from sybline.state_machine.permissions.actions import QUEUE_ACTIONS, Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Enqueued
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

ACTIONS = (*QUEUE_ACTIONS, Action.CREATE_QUEUE, Action.DELETE_QUEUE)
CREATED = {"salaries-dlq", "salaries.XQ", "salaries.DQ", "amq.delayed.later"}


@pytest.fixture
def log():
    made = ReplicatedScript()
    for name in ("salaries", "salaries.XQ", "salaries.DQ", "salaries-old"):
        made.queue(name)
    made.queue("mail", dlq=True)
    made.do(c.SetJobDefaults(made.root, "salaries", True))
    made.delayed_exchange("later", "mail")
    made.do(c.DeclareExchange(made.root, "inner", "fanout"))
    made.do(c.AddBinding(made.root, "later", "pay", "inner", True))
    made.do(c.AddBinding(made.root, "inner", "", "salaries"))
    made.send("pay", exchange="later", delay_ms=1_000)
    return made


def reader(log, allow, deny):
    log.do(c.CreateRole(log.root, "most", "{}", tuple(c.Permission(each, allow, deny) for each in ACTIONS)))
    return log.user("reader", "most", "PRODUCER")


@pytest.mark.parametrize(
    ("allow", "deny", "hidden"),
    [
        (("*",), ("salaries",), CREATED),
        (("*", "salaries-dlq*"), ("salaries",), CREATED),
        (("*", "salaries-dlq"), ("salaries",), CREATED - {"salaries-dlq"}),
        (("*", "salaries-dlq"), ("salaries", "salaries-dlq"), CREATED),
        (("*",), ("mail",), {"mail-dlq", "amq.delayed.later"}),
        (("*",), ("later",), {"amq.delayed.later"}),
        (("*",), ("salaries-old",), set()),
    ],
)
def test_deny_covers_the_queues_of_its_queue_unless_a_rule_names_them(log, allow, deny, hidden):
    user, names = reader(log, allow, deny), {each.name for each in log.machine.queue_stats()}
    for action in ACTIONS:
        denied = {name for name in names if log.machine.decide(user, PerformAction(action, (name,)))}
        assert denied == hidden | names.intersection(deny)


def test_dead_letters_stay_private_without_their_source_and_the_error_says_why(log):
    log.publish("salaries")
    log.reject_all("salaries")
    log.do(c.DeleteQueue(log.root, "salaries"))
    denial = log.apply(c.Purge(reader(log, ("*",), ("salaries",)), "salaries-dlq", False))
    assert "has messages of 'salaries'" in rejection_error(denial).text


def test_deny_for_another_target_does_not_stop_a_delayed_replacement(log):
    user, headers = reader(log, ("*",), ("salaries",)), {"x-deduplication-header": "k", "x-unique-replace": True}
    assert type(log.send("mail", exchange="later", delay_ms=1_000, headers=headers, by=user)) is Enqueued
    assert type(log.send("pay", exchange="later", delay_ms=1_000, headers=headers, by=user)) is not Enqueued


def test_dead_letters_of_jobs_follow_the_list_of_consumers_until_they_have_their_own(log):
    log.do(c.SetQueueAccess(log.root, "salaries", (), ("root",)))
    assert log.machine.access_list("salaries-dlq").consumers == ("root",)
    log.do(c.SetQueueAccess(log.root, "salaries-dlq", (), ("role:ADMIN",)))
    log.do(c.SetQueueAccess(log.root, "salaries", (), ()))
    assert log.machine.access_list("salaries-dlq").consumers == ("role:ADMIN",)


def test_dead_letters_of_jobs_never_gain_a_consumer_from_their_queue(log):
    for consumers, kept in ((("root",), "root"), (("root", "role:ADMIN"), "root"), (("role:ADMIN",), "role:DENY")):
        log.do(c.SetQueueAccess(log.root, "salaries", (), consumers))
        assert log.machine.access_list("salaries-dlq").consumers == (kept,)
