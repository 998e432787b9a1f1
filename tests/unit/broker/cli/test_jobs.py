"""`sybline jobs`, `--tenant`, and the errors and help of the command line."""

import asyncio
import json

import pytest

from sybline.cli.commands import job_summary
from sybline.cli.main import build_parser, main
from sybline.cli.member_client import MemberClient
from sybline.client.job_views import queues as job_queues
from tests.support.python_client import connect, total

STATES = ("waiting", "scheduled", "running", "retrying", "failed")


@pytest.fixture
async def broker(api):
    async with connect(api) as opened:
        for name in ("mail", "shop"):
            await opened.create_queue(name, job_figures="always", group_max_unacked=2, dead_letters=True)
        await opened.create_queue("events")
        await opened.publish("events", b"no job", group="acme")
        yield opened


async def send(broker, queue, id_, tenant="acme", retries=0, **options):
    headers = {"task": "shop.invoice", "id": id_, "retries": str(retries)}
    await broker.publish(queue, b"[[7], {}, {}]", headers, group=tenant, **options)


async def fail(broker, queue, id_, tenant="acme"):
    await send(broker, queue, id_, tenant)
    async with broker.consume(queue) as consumer:
        await (await consumer.receive()).reject(error=f"KeyError: {id_}")


async def read(typed, command):
    return json.loads((await typed(f"jobs {command} --output json"))[1])


async def list_ids(typed, flags=""):
    return "".join(sorted(each["job_id"] for each in (await read(typed, f"list {flags}"))["jobs"]))


async def test_each_count_is_that_of_the_jobs_listed_in_its_state(broker, typed):
    await fail(broker, "shop", "f")
    await send(broker, "shop", "r")
    async with broker.consume("shop", prefetch=1) as consumer:
        await consumer.receive()
        await typed("queues pause shop")
        await send(broker, "shop", "w")
        await send(broker, "shop", "s", delay="1d")
        await send(broker, "shop", "t", retries=1, delay="1d")
        await send(broker, "shop", "u", retries=1)
        mail, shop = (await read(typed, ""))["queues"]
        assert [shop[each] for each in (*STATES, "workers")] == [1, 1, 1, 2, 1, 1]
        assert [mail[each] for each in (*STATES, "workers")] == [0] * 6
        assert [await list_ids(typed, f"--state {each}") for each in STATES] == ["w", "s", "r", "tu", "f"]
        texts = [(await typed(f"jobs {each}"))[1] for each in ("", "list", "show f", "show shop w")]
    assert not [word for word in ("group", "blocked", "unacked", "dlq") if word in "".join(texts).lower()]


@pytest.mark.parametrize(
    ("cause", "sentence", "value"),
    [
        ("update shop --tenant acme --max-running 1", "Tenant acme has 4 jobs, and may run only 1 at a time.", "9"),
        ("update shop --max-running 1", "The queue may run only 1 job at a time.", "9"),
        ("update shop --rate-limit 1/h --rate-burst 1", "The queue is at its rate limit of 1/h.", "0"),
        ("update shop --tenant acme --rate-limit 1/h --rate-burst 1", "jobs, and a rate limit of 1/h.", "0"),
        ("pause shop --tenant acme", "Tenant acme has 4 jobs, and is paused.", ""),
        ("pause shop", "The queue is paused.", ""),
    ],
)
async def test_printed_remedy_ends_the_wait(broker, typed, cause, sentence, value):
    await typed("queues update shop --tenant-max-running 50")
    assert (await typed(f"queues {cause}"))[0] == 0
    for each in "abcd":
        await send(broker, "shop", each)
    async with broker.consume("shop", prefetch=10) as consumer:
        held = [await consumer.receive()] if value else []
        [wait] = (each for each in (await read(typed, ""))["queues"][1]["waits"] if each["kind"] != "no_worker")
        assert wait["text"].endswith(sentence)
        remedy = wait["remedy"].removeprefix("sybline ").replace(" N", f" {value}").replace("RATE", value)
        assert remedy.startswith("jobs ")
        assert (await typed(remedy))[0] == 0
        held += [await consumer.receive() for _ in range(4 - len(held))]
        assert (await read(typed, ""))["queues"][1]["waits"] == []


async def test_queue_that_never_had_a_worker_is_found_by_its_jobs(broker, typed):
    await broker.create_queue("new")
    await send(broker, "new", "a")
    status, text = await typed("jobs")
    assert (status, "new: No worker takes jobs from this queue." in text, "events" in text) == (0, True, False)


async def test_changes_cover_all_job_queues_and_only_the_matches(api, broker, typed):
    for queue, id_, tenant in (("mail", "a", "acme"), ("shop", "b", "acme"), ("shop", "c", "globex")):
        await fail(broker, queue, id_, tenant)
    await send(broker, "shop", "d", delay="1d")
    for change in ("retry", "run-now", "cancel"):
        assert (await typed(f"jobs {change} --yes"))[0] == 2
        assert (await typed(f"jobs {change} --yes --all --tenant acme"))[0] == 2
    assert (await typed("jobs retry --tenant acme"))[1].startswith("2 jobs retried (1 in mail, 1 in shop)\n")
    assert await list_ids(typed, "--state failed --error KeyError") == "c"
    assert await list_ids(typed, "--state failed --since 2101-01-01T00:00Z") == ""
    assert await typed("jobs run-now --job-id d --yes") == (0, "1 job made due (1 in shop)")
    assert "3 jobs would be cancelled" in (await typed("jobs cancel --all"))[1]
    assert await typed("jobs cancel mail --all --yes") == (0, "1 job cancelled (1 in mail)")
    async with broker.consume("shop", prefetch=1) as consumer:
        await typed("queues update shop --max-running 1")
        await consumer.receive()
        await typed("queues pause shop")
        status, text = await typed("jobs cancel --all --yes")
        assert (status, "matching job" in text and "stayed" in text) == (1, True)
    assert (total(api, "shop-dlq"), total(api, "events")) == (1, 1)
    assert await typed("jobs cancel --state failed --yes") == (0, "1 job cancelled (1 in shop)")


async def test_cancel_spares_the_jobs_that_arrive_during_its_question(broker, typed, monkeypatch):
    await send(broker, "shop", "a")
    loop = asyncio.get_running_loop()

    def confirm(_question):
        for queue in ("mail", "shop"):
            asyncio.run_coroutine_threadsafe(send(broker, queue, "b"), loop).result()
        return True

    monkeypatch.setattr("sybline.cli.runner.is_confirmed", confirm)
    assert await typed("jobs cancel --all") == (0, "1 job cancelled (1 in shop)")
    assert await list_ids(typed) == "bb"


async def test_failed_jobs_of_all_queues_are_counted_by_error_and_tenant(broker, typed):
    for queue, id_, tenant in (("mail", "a", "acme"), ("shop", "b", "acme"), ("shop", "c", "zeta")):
        await fail(broker, queue, id_, tenant)
    await send(broker, "shop", "w")
    (tally,) = (await read(typed, "list --state failed --by tenant"))["tallies"]
    assert tally["values"] == [{"value": "acme", "jobs": 2}, {"value": "zeta", "jobs": 1}]
    head, row, _, last = (await typed("jobs list shop --state failed --by error"))[1].splitlines()
    assert (head.split(), row.split()[:2], last) == (["JOBS", "ERROR", "EXAMPLE"], ["2", "KeyError"], "2 jobs")


async def test_running_job_is_cancelled_by_its_state_or_id_and_never_starts_again(broker, typed, monkeypatch):
    monkeypatch.setattr("sybline.cli.runner.is_confirmed", lambda _question: True)
    for id_ in "abw":
        await send(broker, "shop", id_)
    async with broker.consume("shop", prefetch=2) as consumer:
        for _ in "ab":
            await consumer.receive()
        await typed("queues pause shop")
        assert (await read(typed, "cancel --job-id b --dry-run"))["matched"] == 1
        status, said = await typed("jobs cancel --state running --job-id a")
        assert (status, said.splitlines()[0]) == (0, "1 job cancelled (1 in shop)")
        assert (await read(typed, "cancel --state running --job-id w --yes"))["changed"] == 0
    assert await list_ids(typed) == "bw"


@pytest.mark.parametrize("letters", ["actors.XQ", "shared"])
async def test_failed_jobs_are_found_behind_a_routing_key(api, broker, typed, letters):
    await broker.create_queue(letters)
    await broker.create_queue("actors", job_figures="always", dead_letter_routing_key=letters)
    await fail(broker, "actors", "a")
    counts = {each["queue"]: each["failed"] for each in (await read(typed, ""))["queues"]}
    assert counts == {"mail": 0, "shop": 0} | ({"actors": None, "shared": 1} if letters == "shared" else {"actors": 1})
    assert (await read(typed, "list actors"))["complete"] == (letters != "shared")
    assert (await read(typed, "show a"))["state"] == "failed"
    assert (await read(typed, "cancel --all --yes"))["changed"] == 0
    assert (await read(typed, "retry --all"))["changed"] == total(api, "actors") == 1


async def test_showing_a_job_lists_the_queues_once_and_gets_none_of_them_again(broker, typed, monkeypatch):
    await broker.create_queue("shared")
    for name in ("first", "second"):
        await broker.create_queue(name, job_figures="always", dead_letter_routing_key="shared")
    methods, call = [], MemberClient.call

    def note(client, method, *more, **named):
        methods.append(method)
        return call(client, method, *more, **named)

    monkeypatch.setattr(MemberClient, "call", note)
    assert (await typed("jobs show missing"))[0] == 1
    assert (methods.count("Queues.ListQueues"), methods.count("Queues.GetQueue")) == (1, 0)


async def test_summary_of_many_jobs_does_not_wait_for_its_scans(broker, typed, monkeypatch):
    await send(broker, "shop", "a")
    monkeypatch.setattr(job_summary, "_SCANNED_FULLY_MAX", 0)
    monkeypatch.setattr(job_summary, "_SCANNING_S", 0)
    [shop] = [each for each in (await read(typed, ""))["queues"] if each["queue"] == "shop"]
    assert (shop["waiting"], shop["retrying_is_exact"]) == (1, False)
    assert (await read(typed, "shop"))["queues"][0]["retrying_is_exact"]


async def test_partial_answers_say_so(broker, typed, monkeypatch):
    monkeypatch.setattr(job_queues, "_EXAMINED_MAX", 2)
    for each in "abc":
        await send(broker, "shop", each)
    _, text = await typed("jobs")
    assert all(each in text for each in (" 0+ ", "Incomplete: Retries were not all counted"))
    assert "Incomplete: More than 2 jobs match" in (await typed("jobs list --count 2"))[1]
    assert (await read(typed, "list --count 3"))["complete"]
    assert "Incomplete: Queue mail has no job history" in (await typed("jobs history"))[1]


async def test_forbidden_queue_makes_a_change_incomplete(api, broker, typed, monkeypatch):
    await fail(broker, "mail", "a")
    await fail(broker, "shop", "b")
    await typed("roles create support --allow PeekQueue:* --allow RedriveQueue:* --deny PeekQueue:mail")
    await api.add_user("ann", "support")
    monkeypatch.setenv("SYB_PASSWORD", "ann")
    monkeypatch.setattr("tests.unit.broker.cli.conftest.ADMIN", "ann")
    status, text = await typed("jobs retry --tenant acme")
    assert status == 1
    assert text.startswith("1 job retried (1 in shop)\n")
    assert "\nIncomplete: Queue mail-dlq was not searched: " in text


async def test_history_merges_the_queues_newest_first(api, broker, typed):
    for queue in ("mail", "shop"):
        await typed(f"queues update {queue} --job-history 1d")
    for queue, id_ in (("shop", "a"), ("mail", "b"), ("shop", "c")):
        await fail(broker, queue, id_)
        api.log.advance(1)
    await api.server.services.gate.multiplexer.jobs.recorder.flush()
    runs = (await read(typed, "history --state failed --tenant acme"))["runs"]
    assert [(each["queue"], each["job_id"]) for each in runs] == [("shop", "c"), ("mail", "b"), ("shop", "a")]
    assert (await read(typed, "history --state done"))["runs"] == []
    await api.server.services.job_figures.report()
    assert len((await read(typed, "figures --job shop.invoice"))["jobs"]) == 2
    assert (await read(typed, "figures --job other"))["jobs"] == []


async def test_old_commands_take_a_tenant_and_point_to_failed_jobs(broker, typed):
    await fail(broker, "shop", "a")
    hint = "its dead letters have a match: sybline queues peek shop-dlq --error KeyError"
    assert await typed("queues peek shop --error KeyError") == (0, f"no message matches\nsybline: {hint}")
    assert await typed("queues peek shop --error OSError") == (0, "no message matches")
    assert (await typed("queues count shop-dlq --by tenant"))[1].split()[:4] == ["MESSAGES", "TENANT", "1", "acme"]
    assert (await typed("queues pause shop --tenant acme"))[1].startswith("tenant acme of queue shop is paused")


async def test_summary_counts_the_tenants_that_it_omits_and_any_one_can_be_asked_for(broker, typed):
    await typed("queues update shop --tenant-rate-limit 1/h --tenant-rate-burst 1")
    for number in range(16):
        await send(broker, "shop", str(number), f"t{number % 8}")
    async with broker.consume("shop", prefetch=50) as consumer:
        for _ in range(8):
            await (await consumer.receive()).ack()
        summary, alone = await read(typed, ""), await read(typed, "shop")
        shop = summary["queues"][1]
        assert (len(shop["waits"]), shop["omitted_tenants"], summary["complete"]) == (3, 5, False)
        assert (len(alone["queues"][0]["waits"]), alone["complete"]) == (8, True)
        for command in ("shop --tenant t0", "--tenant t0 shop", "--tenant t0", "--tenant t0 -- shop", "show 8"):
            status, text = await typed(f"jobs {command}")
            assert (status, "Tenant t0 has 1 job, and a rate limit of 1/h." in text, "t1" in text) == (0, True, False)
        assert await typed("jobs --tenant other") == (0, "tenant other has no due job, and is not paused")


async def test_summary_of_many_queues_is_short(broker, typed, monkeypatch):
    monkeypatch.setattr(job_summary, "_QUEUES_SHOWN", 1)
    await send(broker, "shop", "a")
    _, row, others, *_ = (await typed("jobs"))[1].splitlines()
    assert (row.split()[0], others.startswith("and 1 more queue with 0 waiting")) == ("shop", True)
    assert len((await read(typed, ""))["queues"]) == 2


async def test_jobs_pauses_and_limits_a_tenant_and_lists_schedules(broker, typed):
    await typed("jobs pause shop --tenant acme")
    await typed("jobs update shop --tenant globex --rate-limit 5/s")
    overrides = (await read(typed, "overrides shop"))["groups"]
    assert [(each["options"].get("paused", False), each["group"]) for each in overrides] == [
        (True, "acme"),
        (False, "globex"),
    ]
    assert await typed("jobs schedules list") == (0, "no schedules")


async def test_limit_of_a_policy_names_the_policy_as_its_remedy(broker, typed):
    assert (await typed("""policies set halt ^shop$ {"paused":true}"""))[0] == 0
    assert [each["remedy"] for each in (await read(typed, "shop"))["queues"][0]["waits"]] == ["change the policy halt"]


@pytest.mark.parametrize(
    "error",
    [
        "KeyError: 'id'\n  at shop/tasks.py:49 in charge",
        f"SyncError: {'long ' * 30}\n  at shop/tasks.py:9 in sync (cause: KeyError: 'at')",
        "no answer for /invoices/7\nfrom\x1b the server",
    ],
)
async def test_each_error_that_a_table_prints_selects_its_job(api, broker, typed, error):
    await typed("queues update shop --job-history 1d")
    for id_, text in (("a", error), ("b", "KeyError: 'id'\n  at shop/tasks.py:50 in charge")):
        await send(broker, "shop", id_)
        async with broker.consume("shop") as consumer:
            await (await consumer.receive()).reject(error=text)
    await api.server.services.gate.multiplexer.jobs.recorder.flush()
    for table in ("list", "list --by error", "history"):
        head, row, *_ = (await typed(f"jobs {table} --job-id a"))[1].splitlines()
        shown = row[head.index("ERROR") : head.find("EXAMPLE") if "EXAMPLE" in head else None].strip()
        for command, key in (("list", "jobs"), ("history", "runs")):
            found = json.loads((await typed(f"jobs {command} --output json --error", shown))[1])[key]
            assert [each["job_id"] for each in found] == ["a"], (table, command, shown)


@pytest.mark.parametrize("by", ["tenant", "job"])
async def test_missing_or_escaped_name_that_a_table_prints_selects_its_job(api, broker, typed, by):
    await typed("queues update shop --job-history 1d")
    names = {"a": "", "b": "x\u202ey", "c": "-"}
    for id_, name in names.items():
        job, tenant = (name, "acme") if by == "job" else ("shop.invoice", name)
        await broker.publish(
            "shop", b"[]", {"id": id_, "message-id": id_} | ({"task": job} if job else {}), group=tenant or None
        )
        async with broker.consume("shop") as consumer:
            await (await consumer.receive()).reject(error="KeyError")
    await api.server.services.gate.multiplexer.jobs.recorder.flush()
    shown = [row.split()[1] for row in (await typed(f"jobs list --by {by}"))[1].splitlines()[1:4]]
    assert shown == ["(none)", "-", "x\\u202ey"]
    for name, value in zip(sorted(names.values()), shown, strict=True):
        runs = json.loads((await typed(f"jobs history --output json --{by}", value))[1])["runs"]
        assert [each[by] for each in runs] == [name]
        assert (await typed(f"jobs retry --yes --{by}", value))[1].startswith("1 job retried")


async def test_placeholder_selects_the_messages_without_a_reason_or_a_header(broker, typed):
    for headers in ({"region": "eu", "plan": "(none)"}, {}, {}):
        await broker.publish("shop", b"[]", headers)
    for flag, value, found in (("--reason", "", 3), ("--header", "region=", 2), ("--header", "plan=", 1)):
        assert (await typed(f"queues count shop {flag}", f"{value}(none)"))[1].startswith(f"{found} message")


async def test_short_job_name_works_unless_it_fits_two_jobs(broker, typed):
    await fail(broker, "shop", "a")
    assert (await typed("jobs list --job invoice"))[1].count("shop.invoice") >= 2
    assert (await typed("queues count shop-dlq --job invoice"))[1].startswith("1 message")
    assert (await typed("jobs retry --job invoice --yes"))[1].startswith("1 job retried")
    await broker.publish("mail", b"[]", {"task": "crm.invoice", "id": "b"})
    status, text = await typed("jobs cancel --job invoice --yes")
    assert (status, "crm.invoice and shop.invoice" in text, await list_ids(typed)) == (2, True, "ab")
    await broker.publish("mail", b"[]", {"task": "invoice", "id": "c"})
    await typed("jobs cancel --job invoice --yes")
    assert await list_ids(typed) == "ab"


async def test_list_has_no_limit_and_its_json_speaks_of_jobs(broker, typed, monkeypatch):
    monkeypatch.setattr("sybline.cli.commands.jobs.PAGE_SIZE", 7)
    await fail(broker, "mail", "f")
    await asyncio.gather(*(send(broker, "shop", str(each)) for each in range(30)))
    failed, *others = (await read(typed, "list --all"))["jobs"]
    assert (failed["state"], failed["failures"], len(others)) == ("failed", 1, 30)
    assert len((await read(typed, "list --count 100000"))["jobs"]) == 31


async def test_removing_a_tenants_limit_shows_the_one_that_applies(broker, typed):
    await typed("queues update shop --tenant-rate-limit 2/s")
    _, text = await typed("queues update shop --tenant acme --rate-limit 0")
    assert ("2/s (queue)" in text, "to lift it, set a high value" in text) == (True, True)


def walk(parser):
    yield parser
    for action in parser._actions:
        for command in action.choices.values() if isinstance(action.choices, dict) else ():
            yield from walk(command)


def test_every_flag_for_groups_has_one_for_tenants():
    actions = [action for parser in walk(build_parser()) for action in parser._actions]
    flags = [(flag, action) for action in actions for flag in action.option_strings if flag.startswith("--group")]
    assert flags
    assert [flag for flag, action in flags if flag.replace("group", "tenant") not in action.option_strings] == []


def test_help_has_each_command_under_one_heading_and_begins_with_jobs():
    parser = build_parser()
    commands = [each.prog.split()[1] for each in walk(parser) if len(each.prog.split()) == 2]
    assert sorted(name for names in parser.sections.values() for name in names) == sorted(commands)
    assert "everyday commands:\n  jobs " in parser.format_help()


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("queus", "maybe you meant 'queues'?"),
        ("queues lsit", "maybe you meant 'list'?"),
        ("jobs list --tennant=a", "did you mean --tenant?"),
        ("jobs list --state faild", "maybe you meant 'failed'?"),
        ("queues peek q --state failed", "use --job-state failed"),
        ("queues update q --rate-limit fast", "a rate such as 100/m"),
        ("jobs --vhost a cancel --all", "put the options after the command cancel"),
        ("jobs cancel --tenant a --group b", "give only one"),
        ("queues purge q --group a --tenant b", "give only one"),
        ("jobs cancel  --all", "must not be empty"),
    ],
)
def test_wrong_arguments_get_a_hint_after_one_line_of_usage(line, hint, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(line.split(" "))
    _, error = capsys.readouterr().err.splitlines()
    assert hint in error
