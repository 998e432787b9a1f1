"""A change that would delete messages asks first."""

import pytest

from sybline.cli import runner

CHANGES = [
    "queues update orders --max-messages 1 --overflow drop_oldest",
    'policies set short orders {"max-length":1,"overflow":"drop-head"}',
    "definitions apply {file}",
]


@pytest.fixture(params=CHANGES)
async def change(request, typed, tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text("queues:\n  orders: {max_messages: 1, overflow: drop_oldest}\n")
    assert (await typed("queues create orders"))[0] == 0
    return request.param.replace("{file}", str(file))


async def count_orders(typed):
    return (await typed("queues count orders"))[1].split()[0]


async def test_change_that_deletes_nothing_needs_no_confirmation(typed, change):
    assert (await typed(change))[0] == 0


async def test_without_a_terminal_it_needs_yes(typed, change):
    assert (await typed("publish orders a b c"))[0] == 0
    status, printed = await typed(change)
    assert (status, "confirm with --yes" in printed, await count_orders(typed)) == (2, True, "3"), printed
    assert (await typed(f"{change} --yes"))[0] == 0


@pytest.mark.parametrize("agrees", [False, True])
async def test_question_counts_the_messages_and_its_answer_decides(typed, change, monkeypatch, agrees):
    asked = []
    monkeypatch.setattr(runner, "is_confirmed", lambda question: asked.append(question) or agrees)
    assert (await typed("publish orders a b c"))[0] == 0
    assert (await typed(change))[0] == (0 if agrees else 1)
    assert ["2 messages" in each for each in asked] == [True], asked
    assert ("drop_oldest" in (await typed("queues show orders --output json"))[1]) is agrees
