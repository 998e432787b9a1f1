"""What release 0.10.0 does where state version 11 has another rule."""

from sybline.state_machine import commands as c
from tests.unit.broker.state_machine.releases.script import before


@before("GROWING_ALLOWANCE")
def suspects_keep_their_limit_after_others_were_acked(log):
    log.queue("q", dlq=True)
    log.publish("q", 3)
    for name in "ab":
        worker = log.session(name)
        for _ in range(3):
            log.fetch(worker, "q")
        log.do(c.CloseSession(worker, is_broken=True))
    log.settle(log.root, "q", log.fetch(log.root, "q"))
    assert len(log.fetch(log.root, "q")) == 1
    assert log.fetch(log.root, "q") == []


@before("GUARDED_REVOCATIONS")
def whoever_may_reply_may_store_a_revocation(log):
    log.queue("q", key := "reply.celery.pidbox/revoked")
    log.send(key, by=log.role("ann", ("SubmitBatchedMessages", (key,))))
    assert len(log.ids("q")) == 1
