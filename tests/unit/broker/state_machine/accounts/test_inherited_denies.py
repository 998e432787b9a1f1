"""A queue that Sybline creates is as private as its source (A-5, A-13)."""

import pytest

from sybline.service.error_mapping import rejection_error
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.permissions.actions import QUEUE_ACTIONS, Action
from sybline.state_machine.permissions.messages import Consume, PerformAction
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.state_machine.replies import Enqueued, Reason
from tests.support.replicas import batch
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


def list_unreadable(log, user, operation=Consume):
    return {each.name for each in log.machine.queue_stats() if log.machine.decide(user, operation(each.name))}


def peeker(log):
    return log.role("peeker", *((each.value, ("*",)) for each in QUEUE_ACTIONS))


@pytest.mark.parametrize(
    "operation",
    [
        Consume,
        lambda name: PerformAction(Action.PEEK_QUEUE, (name,)),
        lambda name: PerformAction(Action.REDRIVE_QUEUE, (name, "salaries-old")),
    ],
    ids=["consume", "peek", "redrive"],
)
def test_list_of_consumers_covers_every_way_to_read_failed_and_delayed_jobs(log, operation):
    user = peeker(log)
    for name, hidden in (("salaries", CREATED), ("mail", {"mail-dlq", "amq.delayed.later"})):
        log.do(c.SetQueueAccess(log.root, name, (), ("root",)))
        assert list_unreadable(log, user, operation) == {name, *hidden}
        log.do(c.SetQueueAccess(log.root, name, (), ("root", "peeker")))
        assert list_unreadable(log, user, operation) == set()


def test_own_list_of_a_dead_letter_queue_takes_precedence(log):
    user = peeker(log)
    log.do(c.SetQueueAccess(log.root, "mail", (), ("root",)))
    assert log.machine.decide(user, AccessQuery("GetMessages", "mail-dlq")).subject == "mail"
    log.do(c.SetQueueAccess(log.root, "mail-dlq", (), ("peeker",)))
    assert list_unreadable(log, user) == {"mail", "amq.delayed.later"}
    assert list_unreadable(log, log.root) == {"mail-dlq"}


def test_whoever_manages_the_lists_may_peek_and_redrive_but_not_consume(log):
    log.do(c.SetQueueAccess(log.root, "mail", (), ("role:CONSUMER",)))
    assert list_unreadable(log, log.root, lambda name: PerformAction(Action.PEEK_QUEUE, (name,))) == set()
    log.do(c.Redrive(log.root, "mail-dlq", 1))
    assert "mail-dlq" in list_unreadable(log, log.root)


def test_ordinary_queue_with_the_name_of_a_dead_letter_queue_is_covered_once_it_is_the_target(log):
    user = peeker(log)
    log.queue("salaries-old-dlq")
    log.do(c.SetQueueAccess(log.root, "salaries-old", (), ("root",)))
    assert list_unreadable(log, user) == {"salaries-old"}
    log.configure("salaries-old", dead_letter_routing_key="salaries-old-dlq")
    assert list_unreadable(log, user) == {"salaries-old", "salaries-old-dlq"}


def test_failed_jobs_stay_restricted_when_their_queue_is_deleted(log):
    log.publish("salaries")
    log.reject_all("salaries")
    log.publish("salaries.XQ")
    log.do(c.SetQueueAccess(log.root, "salaries", (), ("root",)))
    log.do(c.DeleteQueue(log.root, "salaries"))
    assert list_unreadable(log, peeker(log)) == {"salaries-dlq", "salaries.XQ"}


@pytest.mark.parametrize("deleted", [(), ("salaries",), ("salaries.XQ",), ("salaries", "salaries.XQ")])
def test_list_of_consumers_covers_the_dead_letters_of_failed_jobs(log, deleted):
    log.do(c.AddDeadLetterQueue(log.root, "salaries.XQ"))
    log.publish("salaries.XQ")
    log.reject_all("salaries.XQ")
    log.do(c.SetQueueAccess(log.root, "salaries", (), ("root",)))
    for name in deleted:
        log.do(c.DeleteQueue(log.root, name))
    assert "salaries.XQ-dlq" in list_unreadable(log, peeker(log))


def test_list_of_producers_covers_the_delayed_jobs_of_dramatiq(log):
    user = log.user("sender", "PRODUCER")
    log.do(c.SetQueueAccess(log.root, "salaries", ("root",), ()))
    assert log.apply(batch(user, ("salaries.DQ", b"job"))).reason is Reason.FORBIDDEN
    log.publish("salaries.DQ")


def test_list_that_an_earlier_release_has_copied_still_loses_whom_its_source_loses():
    log = ReplicatedScript(version=versions.FLOOR)
    log.queue("q")
    log.do(c.SetQueueAccess(log.root, "q", (), ("root", "role:ADMIN")))
    log.do(c.SetJobDefaults(log.root, "q", True))
    log.do(c.RaiseVersion(versions.KNOWN))
    log.do(c.SetQueueAccess(log.root, "q", (), ("root",)))
    assert log.machine.access_list("q-dlq").consumers == ("root",)
