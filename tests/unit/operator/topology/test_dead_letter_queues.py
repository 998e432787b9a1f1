"""A worker, a command, a file and a resource share one dead-letter queue, in whatever order they come (Q-10)."""

import asyncio
from itertools import permutations

import pytest

from sybline import limits
from sybline.cli.main import main
from sybline.state_machine import commands as c
from tests.support.api_server import ADMIN, ADMIN_PASSWORD

QUEUE, LETTERS = "shop.orders", "shop.orders-dlq"
pytestmark = pytest.mark.slow


class Actors:
    """Each of the four asks for the dead-letter queue, and returns the limit that it must then have."""

    def __init__(self, world, file):
        self._world, self._file = world, file

    @property
    def limit(self):
        letters = self._world.machine.queue(LETTERS)
        return letters and letters.size

    async def run(self, line):
        assert await asyncio.to_thread(main, [*line.split(), "--server", self._world.api.address, "--user", ADMIN]) == 0

    async def apply(self, queues, flags=""):
        self._file.write_text(f"queues: {queues}")
        await self.run(f"definitions apply {self._file} --yes {flags}")

    async def worker(self):
        before, world = self.limit, self._world
        if world.machine.queue(QUEUE) is None:
            await self.run(f"queues create {QUEUE} --type classic")
        world.by_hand(c.SetJobDefaults(world.api.admin, QUEUE, True))
        return before or limits.QUEUE_NUMBER_MAX

    async def command(self):
        await self.run(f"queues create {QUEUE} --type classic --dead-letters")
        await self.run(f"queues update {LETTERS} --max-messages 11")
        return 11

    async def file(self):
        expected = self.limit if self._world.machine.queue_owner(QUEUE) else 22  # A file skips what a resource manages.
        await self.apply({QUEUE: {"type": "classic", "dead_letters": True}, LETTERS: {"max_messages": 22}})
        return expected

    async def resource(self):
        await self.put(deadLetters=True, deadLetterQueue={"maxMessages": 33})
        return 33

    async def put(self, **spec):
        path = self._world.queue("orders", type="classic", **spec)
        await self._world.settle()
        assert self._world.reason(path) == "Applied", self._world.status(path)
        await self._world.assert_at_rest()


@pytest.fixture
def actors(world, tmp_path, monkeypatch):
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    return Actors(world, tmp_path / "definitions.yaml")


@pytest.mark.parametrize("order", list(permutations(("worker", "command", "file", "resource"))), ids="-".join)
async def test_each_applies_after_the_others_and_sets_its_limit(world, actors, order):
    numbers = set()
    for name in order:
        assert await getattr(actors, name)() == actors.limit, name
        numbers.add(world.machine.queue(world.machine.queue(QUEUE).dead_letters).number)
    assert len(numbers) == 1


@pytest.mark.parametrize("name", ["file", "resource"])
async def test_queue_without_a_dead_letter_queue_gets_one(actors, name):
    await actors.run(f"queues create {QUEUE} --type classic --max-messages 5")
    assert await getattr(actors, name)() == actors.limit


@pytest.mark.parametrize("first", ["worker", "command"])
async def test_file_or_resource_that_does_not_ask_for_it_leaves_it_alone(world, actors, first):
    limit = await getattr(actors, first)()
    await actors.apply({QUEUE: {"type": "classic"}}, "--delete")
    assert actors.limit == limit
    await actors.apply({LETTERS: {"max_messages": 44}})
    await actors.put(consumers=["role:CONSUMER"])
    assert (actors.limit, world.machine.access_list(LETTERS).consumers) == (44, ("role:CONSUMER",))


async def test_resource_without_limits_keeps_those_of_a_worker_and_of_a_command(actors, capsys):
    limit = await actors.worker()
    await actors.put()
    await actors.run(f"queues update {QUEUE} --dead-letters")
    await actors.put(deadLetters=True)
    assert (actors.limit, capsys.readouterr().err) == (limit, "")
    limit = await actors.command()
    assert "if that resource sets `deadLetterQueue`" in capsys.readouterr().err
    await actors.put(deadLetters=True)
    assert actors.limit == limit


@pytest.mark.parametrize("first", ["worker", "command"])
async def test_resource_widens_a_restricted_list_of_consumers_only_if_it_asks_for_the_queue(world, actors, first):
    await getattr(actors, first)()
    await actors.run(f"queues allow {LETTERS} --consume role:ADMIN")
    both = ("role:ADMIN", "role:CONSUMER")
    await actors.put(consumers=list(both))
    assert [world.machine.access_list(each).consumers for each in (QUEUE, LETTERS)] == [both, ("role:ADMIN",)]
    await actors.put(consumers=list(both), deadLetters=True)
    assert world.machine.access_list(LETTERS).consumers == both
