"""Programs on real AMQP libraries and frameworks, each run through the death or the clean stop of the leader.

`make test SUITE=amqp ONLY=programs K=celery` chooses some of them. They need Go, Node with npm, and Java with Maven.
"""

import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.interop.amqp_suites.brokers import BIN, Broker, Sybline
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, SKIPPED, Outcomes, Selection
from tests.interop.amqp_suites.programs import building, checker, pages
from tests.interop.amqp_suites.programs.checker import Command, Program, ProgramError
from tests.interop.amqp_suites.programs.pika_patterns import PATTERNS

PACKAGE = "tests.interop.amqp_suites.programs"


def _python(module: str, *arguments: str | Path) -> Command:
    return [BIN / "python", "-m", module, *arguments]


def _pika(pattern: str, _: str) -> list[Command]:
    return [_python(f"{PACKAGE}.pika_patterns", pattern)]


def _celery(pool: str, name: str, module: str = "celery_app") -> list[Command]:
    app = f"{PACKAGE}.{module}"
    worker = ("worker", "--pool", pool, "--concurrency", "2", "--hostname", f"worker@{name}")
    return [_python("celery", "--app", app, *worker), _python(app)]


def _dramatiq(_: str) -> list[Command]:
    app = f"{PACKAGE}.dramatiq_app"
    return [_python("dramatiq", app, "--processes", "1", "--threads", "2"), _python(app)]


def _java(*arguments: str, at_leader: bool = False, backlog: int = checker.BACKLOG) -> Program:
    return Program(lambda _: [building.java(*arguments)], at_leader=at_leader, backlog=backlog)


def _perf_test(*options: str) -> Program:
    return Program(lambda _: [_python(f"{PACKAGE}.perf_test", *building.java("com.rabbitmq.perf.PerfTest", *options))])


def _oslo(_: str) -> list[Command]:
    return [_python(f"{PACKAGE}.oslo_app", role) for role in ("compute-1", "compute-2", "cast")]


# These have default settings, and lose their own member.
_AT_LEADER = {
    "celery-defaults": Program(partial(_celery, "prefork", module="celery_defaults")),
    "java-defaults": _java("JavaClient", "defaults"),
    "nameko": Program(lambda _: [_python(f"{PACKAGE}.nameko_app", role) for role in ("serve", "call")]),
    "watermill": Program(lambda _: [building.go("watermill")], needs_restart=True),
}
PROGRAMS = {
    **{
        f"{name}-{end}": replace(program, at_leader=True, stops_cleanly=end == "stop")
        for name, program in _AT_LEADER.items()
        for end in ("death", "stop")
    },
    **{f"pika-{pattern}": Program(partial(_pika, pattern)) for pattern in PATTERNS},
    "amqplib": Program(lambda _: [building.node("load.js")]),
    "java-client": _java("JavaClient"),
    "java-client-recovery": _java("JavaClient", at_leader=True),
    "spring-listener": _java("Spring", "listener"),
    "spring-recovery": _java("Spring", "listener", at_leader=True),
    "spring-reply-to": _java("Spring", "reply-to", backlog=0),  # Each call waits for its reply.
    "celery-prefork": Program(partial(_celery, "prefork")),
    "celery-gevent": Program(partial(_celery, "gevent")),
    "celery-quorum": Program(partial(_celery, "prefork"), environment={"QUORUM": "1"}),
    "dramatiq": Program(_dramatiq),
    "perf-test": _perf_test("--quorum-queue"),
    "stream-perf-test": _perf_test("--stream-queue", "--stream-consumer-offset", "first"),
    "stream-spring": _java("Spring", "stream"),
    "stream-spring-recovery": _java("Spring", "stream", at_leader=True),
    "stream-oslo": Program(_oslo),
    "stream-oslo-recovery": Program(_oslo, at_leader=True, needs_restart=True),
}


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Run the selected programs one after the other. Their events and logs stay in `work_dir`."""
    outcomes = {}
    for name in filter(selection.includes, [*pages.EXAMPLES, *PROGRAMS]):
        started = time.monotonic()
        outcomes[name], summary = _run_one(name, broker, work_dir / name)
        print(f"{name}: {outcomes[name]} in {time.monotonic() - started:.0f} s: {summary}", flush=True)
    return outcomes


def _run_one(name: str, broker: Broker, directory: Path) -> tuple[str, str]:
    if name in pages.EXAMPLES:
        try:
            return PASSED, pages.check(name, broker.urls[0])
        except ProgramError as error:
            return FAILED, str(error)
    if not isinstance(broker, Sybline):
        return SKIPPED, "a single node has no leader to kill"
    try:
        return PASSED, checker.check(PROGRAMS[name], broker, directory)
    except ProgramError as error:
        return FAILED, f"{error}\n  its events and logs are in {directory}"
    finally:
        broker.restart_killed()
