"""Stores and finds results in a state machine."""

from sybline.state_machine import commands as c
from sybline.state_machine.results.rules import Rank
from sybline.state_machine.results.table import hash_counter, hash_key


def storing(caller, key, rank=Rank.SUCCEEDED, *, queue="q", ttl_ms=60_000, origin=0, first=False, counter=""):
    counted = hash_counter(caller.vhost, counter) if counter else b""
    write = c.ResultWrite(queue, hash_key(caller.vhost, key), int(rank), ttl_ms, origin, first, counted, 1)
    return c.StoreResults(caller, ("",), (c.EnqueueRun(0, 1, 5),), memoryview(b"value"), results=(write,))


def store(log, *values, **options):
    return log.apply(storing(log.root, *values, **options)).outcomes[0]


def find(log, key):
    return log.machine.find_result(hash_key(0, key), bool, log.now_ms)
