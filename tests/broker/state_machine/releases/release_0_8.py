"""What release 0.8.0 does where state version 9 has another rule."""

from sybline.state_machine import commands as c
from tests.broker.state_machine.releases.script import before


@before("INHERITED_DENIES")
def dead_letter_queue_has_neither_the_denies_nor_the_later_access_list_of_its_source(log):
    log.queue("salaries")
    log.do(c.SetJobDefaults(log.root, "salaries", True))
    log.do(c.SetQueueAccess(log.root, "salaries", (), ("root",)))
    log.do(c.CreateRole(log.root, "most", "{}", (c.Permission("GetMessages", ("*",), ("salaries",)),)))
    assert log.fetch(log.user("reader", "most"), "salaries-dlq") == []
