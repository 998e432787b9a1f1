"""Programs and administrators that use random combinations of all options, for the conservation checker."""

import random
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import islice

from sybline import limits
from sybline.queue_options import InvalidOption, QueueOptions, check_combination, check_dead_letter_queue
from sybline.state_machine import commands, versions
from sybline.state_machine.commands import AnyCommand, Caller, DeliveryOptions, EnqueueFrame, EnqueueRun, PositionRange
from sybline.state_machine.declared.arguments import queue_options
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.replies import Reply
from tests.simulation.conservation.observer import Observer
from tests.simulation.conservation.routing import Binding
from tests.simulation.conservation.scenario import (
    ALL_QUEUES,
    AMQP_QUEUES,
    ARGUMENTS,
    EXCHANGES,
    QUEUES,
    SIZES,
    Scenario,
)
from tests.simulation.conservation.steps import UNIQUE_KEYS
from tests.simulation.features import PROCESS, Subscriber
from tests.simulation.streams import Member
from tests.support.replicas import header_set

UNIT_MS = 60
BINDINGS = 7  # At the start.
BURST = 12  # It is more than one command may move under `BOUNDS`.
BOUNDS = {"SUBSCRIPTION_MS": 700, "UNCLAIMED_QUEUE_MS": 900, "EXPIRIES_PER_TICK_MAX": 8, "MOVES_PER_COMMAND_MAX": 8}
_UNLIMITED = QueueOptions(max_messages=limits.QUEUE_NUMBER_MAX, max_bytes=0, max_attempts=0)


def _ignore(outcome: object) -> None: ...


def _digest(binding: Binding) -> bytes:
    return repr(binding.arguments).encode() if binding.arguments else b""


def declare_over_amqp(caller: Caller, name: str, arguments: Mapping[str, object]) -> AnyCommand:
    """Return the command that the AMQP listener makes of a declaration."""
    options = queue_options(arguments).with_defaults(_UNLIMITED).completed()
    features = QueueFeatures(**options.non_limit_options())
    return commands.DeclareQueue(
        caller,
        name,
        name,
        dead_letter=False,
        features=features,
        declaration=write_declaration({"durable": True}),
        **options.to_stored(),
    )


class RandomUsers:
    """They outlive the members that they use."""

    def __init__(self, caller: Caller, rng: random.Random, totals: "Counter[str]") -> None:
        self._caller, self._rng = caller, rng
        self.scenario = scenario = Scenario(rng, UNIT_MS)
        self.observer = Observer(scenario.arguments, totals)
        self._bindings = [scenario.draw_binding() for _ in range(BINDINGS)]
        self._is_set_up = self._has_arguments = False
        self._stalled_until_ms = 0
        self._subscribers = [
            Subscriber(caller, queue, number) for number, queue in enumerate(ALL_QUEUES) if rng.random() < 0.5
        ]

    def ask(self, member: Member, machine: StateMachine, now_ms: int, rng: random.Random) -> None:
        """Do something on a member, which has this state and this estimate of log time."""
        self._has_arguments = machine.version >= commands.AddBinding.fields_since["arguments"]
        self.scenario.has_limits = machine.version >= versions.GROUP_LIMITS
        if not self._is_set_up:
            self._set_up(member, rng)
            return
        if rng.random() < 0.03:  # The leader falls behind with its ticks.
            self._stalled_until_ms = now_ms + rng.choice((200, 1_200))
        due_ms = machine.next_due_ms()
        asked: list[AnyCommand | None] = [self.observer.supply_keys(machine)]
        if due_ms is not None and due_ms <= now_ms and now_ms >= self._stalled_until_ms:
            asked += [commands.Tick()] * rng.choice((1, 1, 2))
        if rng.random() < 0.05:
            asked.append(
                commands.SetClock((machine.log_time_converter.offset_ms or 0) + rng.choice((-300, 100, 1_500)))
            )
        if rng.random() < 0.15:
            asked.append(commands.RenewSubscriptions(PROCESS))
        asked += [
            self._frame(machine.log_time_converter.wall_ms_at(now_ms), machine.version)
            for _ in range(rng.choice((0, 1, 1, 2)))
        ]
        if rng.random() < 0.6:
            asked.append(self._administer(machine))
        for command in filter(None, asked):
            member.submit(command, rng, _ignore)
        for subscriber in self._subscribers:
            if rng.random() < 0.5 and machine.ready_messages(subscriber.queue) is not None:
                subscriber.ask(member, rng)

    def _set_up(self, member: Member, rng: random.Random) -> None:
        def heard(outcome: object) -> None:
            self._is_set_up = self._is_set_up and isinstance(outcome, Reply)

        self._is_set_up = True
        declarations = [*map(self._declare_exchange, EXCHANGES), *map(self._declare_queue, QUEUES)]
        for command in (commands.SetClock(0), *declarations, *map(self._bind, self._bindings)):
            member.submit(command, rng, heard)

    def _frame(self, wall_ms: int, version: int) -> EnqueueFrame:
        rng, scenario = self._rng, self.scenario
        exchanges, keys = zip(*dict.fromkeys(scenario.draw_destination() for _ in range(2)), strict=True)
        counts = [BURST if rng.random() < 0.04 else rng.choice((1, 1, 2)) for _ in range(3)]
        runs = [EnqueueRun(number % len(keys), count, rng.choice(SIZES)) for number, count in enumerate(counts)]
        marks = [scenario.draw_marks() for _ in runs]
        for each in marks:
            if "delay_ms" in each and rng.random() < 0.3:
                each["deliver_at_ms"] = wall_ms + each.pop("delay_ms") - UNIT_MS
        bodies = memoryview(bytes(sum(run.count * run.size_bytes for run in runs)))
        marked = tuple(DeliveryOptions(**each) for each in marks) if any(marks) else ()
        copies = scenario.draw_copies() if version >= versions.COPIES_TRAVEL_TOGETHER else {}
        has_rules = version >= versions.OWN_UNIQUE_RULES
        drawn = [scenario.draw_unique_key(with_rule=has_rules) | (copies if run.key_number else {}) for run in runs]
        headers = join_headers((run.count, header_set(drawn[n]) if drawn[n] else b"") for n, run in enumerate(runs))
        return EnqueueFrame(
            self._caller, keys, tuple(runs), bodies, headers=headers, exchanges=exchanges, delivery_options=marked
        )

    # --- administrators ---
    def _administer(self, machine: StateMachine) -> AnyCommand | None:
        rng, caller = self._rng, self._caller
        existing = [name for name in machine.vhost(0).queue_names() if name in ALL_QUEUES]
        if rng.random() < 0.3:
            for name in QUEUES:
                if name not in existing:
                    return self._declare_queue(name)
            for name in EXCHANGES:
                if machine.vhost(0).exchange(name) is None:
                    return self._declare_exchange(name)
        if not existing:
            return None
        queue, exchange = rng.choice(existing), rng.choice(EXCHANGES)
        actions: list[tuple[int, Callable[[], AnyCommand | None]]] = [
            (8, partial(self._configure, machine, queue)),
            (8, partial(self._redrive, machine, existing)),
            (2, lambda: commands.Purge(caller, queue, rng.random() < 0.3, self._some_messages(machine, queue))),
            (4 if self.scenario.has_limits else 0, partial(self._change_group, queue)),
            (4 if self.scenario.has_limits else 0, partial(self._change_job, machine, queue)),
            (5, self._bind_another),
            (4, lambda: self._unbind(rng.choice(self._bindings))),
            (1, lambda: commands.DeleteQueue(caller, queue, if_empty=rng.random() < 0.3)),
            (1, lambda: commands.DeleteExchange(caller, exchange) if rng.random() < 0.5 else None),
            (1, lambda: commands.ConfigureExchange(caller, exchange, self.scenario.draw_exchange(exchange).alternate)),
        ]
        return rng.choices([action for _, action in actions], [weight for weight, _ in actions])[0]()

    def _declare_exchange(self, name: str) -> AnyCommand:
        return commands.DeclareExchange(self._caller, name, *self.scenario.draw_exchange(name))

    def _declare_queue(self, name: str) -> AnyCommand:
        if name in AMQP_QUEUES:
            return declare_over_amqp(self._caller, name, self.scenario.arguments[name])
        key, has_own, drawn = self.scenario.draw_queue(name)
        options = QueueOptions(**drawn)
        features = QueueFeatures(**options.completed().non_limit_options())
        return commands.DeclareQueue(
            self._caller, name, key, dead_letter=has_own, features=features, **options.to_stored()
        )

    def _configure(self, machine: StateMachine, queue: str) -> AnyCommand | None:
        stats = machine.queue(queue)
        assert stats is not None
        changes = self.scenario.draw_target() if self._rng.random() < 0.4 else self.scenario.draw_changes()
        old = QueueOptions.from_stored(stats, dead_letters=bool(stats.dead_letters))
        options = replace(old.with_defaults(QueueOptions.from_stored_non_limit_options(stats.options)), **changes)
        if stats.source:
            options = replace(options, max_attempts=0, expires_ms=0)
        try:
            check_combination(options, dead_letters=bool(stats.dead_letters))
            if stats.source:
                check_dead_letter_queue(options)
        except InvalidOption:
            return None  # The API would reject it.
        expected = stats.size, stats.retry_limit, stats.max_bytes, stats.options
        features = QueueFeatures(**options.non_limit_options())
        return commands.ConfigureQueue(self._caller, queue, features=features, expected=expected, **options.to_stored())

    def _change_job(self, machine: StateMachine, queue: str) -> AnyCommand | None:
        if machine.version < versions.CHANGED_JOBS:
            return None
        if self._rng.random() < 0.5:
            return commands.RunNow(self._caller, queue, self._some_messages(machine, queue))
        return commands.CancelByKey(self._caller, queue, digest_of_key(self._rng.choice(UNIQUE_KEYS).encode()))

    def _change_group(self, queue: str) -> AnyCommand:
        change = self._rng.choice((("paused", True), ("paused", False), ("max_unacked", 2), ("rate_limit", 2)))
        return commands.ChangeGroups(self._caller, queue, ((self._rng.choice("gh"), (change,)),))

    def _redrive(self, machine: StateMachine, existing: list[str]) -> AnyCommand | None:
        rng = self._rng
        queues = [name for name in existing if name.endswith("-dlq") and machine.ready_messages(name)]
        if not queues:
            return None
        queue, target = rng.choice(queues), rng.choice(("", rng.choice(existing)))
        return commands.Redrive(self._caller, queue, rng.choice((1, 50)), target, self._some_messages(machine, queue))

    def _some_messages(self, machine: StateMachine, queue: str) -> tuple[PositionRange, ...]:
        """Return a few messages of a queue, or none, which means all."""
        listed = islice(machine.peek(queue, 0), self._rng.choice((0, 4)))
        return tuple(PositionRange(each, 1) for each in sorted(one.position for one in listed)[::2])

    def _bind_another(self) -> AnyCommand:
        self._bindings.append(self.scenario.draw_binding())
        return self._bind(self._bindings[-1])

    def _bind(self, binding: Binding) -> AnyCommand:
        if not binding.exchange:
            return commands.Bind(self._caller, binding.destination, binding.key)
        return commands.AddBinding(self._caller, *binding[:4], _digest(binding) if self._has_arguments else b"")

    def _unbind(self, binding: Binding) -> AnyCommand:
        if not binding.exchange:
            return commands.Unbind(self._caller, binding.destination, binding.key)
        digest = _digest(binding._replace(arguments=self._rng.choice(ARGUMENTS)))
        is_amqp = self._has_arguments and self._rng.random() < 0.7
        return commands.RemoveBinding(self._caller, *binding[:4], digest if is_amqp else None)
