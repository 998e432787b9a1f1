"""Real workers keep results and count chords in the cluster, with no grant beyond that of their application."""

import subprocess
from pathlib import Path

import pytest

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_results:app", "worker", "-c", "2", "--without-mingle", "--without-gossip")
CANVAS = """
assert (first := retried.delay(1)).get(timeout=60) == 1 and (first.name, first.retries) == (retried.name, 1)
if not (child := os.fork()):
    os._exit(outcome(echo.s(0)))
assert outcome(group(map(echo.s, range(20)))) == list(range(20)) and os.waitpid(child, 0)[1] == 0
inner = chord([echo.s(1), echo.s(2)], echo.s())
whole = chord([inner, echo.s(3) | group(echo.s(), echo.s()), elsewhere.s(4)], retried.s())
assert (got := outcome(whole)) == [[1, 2], [3, 3], 4], got
assert outcome(chord([], echo.s())) == []
assert outcome(chord((echo.s(n) | echo.s() for n in range(3)), echo.s())) == [0, 1, 2]
assert "wanted" in outcome(echo.s(1) | fail.s() | echo.s())
failing = chord([fail.s() | group(echo.s(), echo.s()), echo.s(1)], echo.s()).delay()
assert "ChordError" in repr(failing.get(timeout=60, propagate=False))
assert "limits.body_bytes_max" in outcome(large.s())
assert "wanted" in outcome(chord([echo.s(1)], fail_once.s().set(task_id="body")))
"""
GREEN = """
import gevent.event
done = [gevent.event.AsyncResult() for _ in range(2)]
echo.delay(1).then(lambda result: done[0].set(result.result))
(both := group(echo.s(2), echo.s(3)).delay()).then(lambda result: done[1].set(result.get()))
assert [each.get(timeout=60) for each in done] == [1, [2, 3]]
assert [each.get() for each in [gevent.spawn(outcome, echo.s(n)) for n in range(20)]] == list(range(20))
"""


def run_command(address: str, line: str) -> None:
    login = {"SYBLINE_URL": f"sybline://{ADMIN}@{address}", "SYB_PASSWORD": ADMIN_PASSWORD}
    subprocess.run([SYBLINE, *line.split()], input=ADMIN_PASSWORD.encode(), env=login, timeout=HANG_S, check=True)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
async def test_canvas_needs_no_other_server(tmp_path: Path, pool: str) -> None:
    async with serving_jobs(tmp_path, "celery_results") as (admin, broker, address):
        run_command(address, "users create shop --celery=jobs --new-password-file=/dev/stdin")
        (tmp_path / "shop").mkdir()
        with JobApp(tmp_path / "shop", "celery_results", admin.url.replace(f"//{ADMIN}:", "//shop:")) as app:
            app.start_worker(*WORKER, "-P", pool)
            await app.run(CANVAS)
            await app.wait_until_empty(broker)
            if pool == "prefork":
                for value in ("first", "second"):
                    await app.run(f"echo.apply_async([{value!r}], task_id='reused')")
                    await app.wait_until_empty(broker)
                assert await app.run("print(app.AsyncResult('reused').get(timeout=60))") == "second"
                await admin.run("chord([echo.s(1)], echo.s().set(queue='others')).delay()")
                await app.wait(lambda: "may neither send to nor consume" in app.log, "the part has failed")
                await app.run("assert outcome(chord([killed.s(1), echo.s(2)], echo.s())) == [1, 2]")
                run_command(address, "jobs retry jobs --job=celery_results.fail_once --yes")
                await app.wait_until_empty(broker)
                assert await app.run("print(app.AsyncResult('body').get(timeout=60))") == "[1]"
            else:
                await app.run(GREEN, before="import gevent.monkey; gevent.monkey.patch_all()")
