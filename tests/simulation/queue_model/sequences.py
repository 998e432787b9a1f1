"""Random sequences of commands. Each has a focus, because a mix of all features hides their faults."""

from random import Random
from typing import Any

from msgspec.structs import replace

from sybline import limits
from sybline.conventions.exchange_kinds import FIRST_KINDS
from sybline.queue_options import GROUP_EXCEPTION_OPTIONS
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.permissions.actions import NAMED_ACTIONS, Action
from sybline.state_machine.replies import Done
from tests.simulation.queue_model.comparison import Comparison
from tests.simulation.queue_model.message import HELD, LATER, NO_RULE, Message
from tests.simulation.queue_model.model import DIGESTS, UNIQUE_KEYS
from tests.simulation.queue_model.permissions import Role
from tests.simulation.queue_model.queue import Queue
from tests.simulation.queue_model.schedules import PERIOD_MS
from tests.simulation.queue_model.streams import STREAM
from tests.support.delivery_options import changed_features, random_features, random_marks
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, batch, frame, frame_of, header_set, ranges_of
from tests.support.schedules import occurrence

REPLIES = limits.REPLY_QUEUE_PREFIX + "1"
QUEUES = ("a", "b", "c")
EXCHANGES = ("x", "y")
KEYS = ("a", "b", "c", "a.b", "a.b.c", "b.a", "a.", "")
PATTERNS = (*KEYS, "#", "#", "*", "a.#", "a.*", "*.*", "#.c", "#.b.#", "a.*.c", "#.#.#")
TARGETS = (("x", ""), ("y", ""), ("x", "a.b"), ("", "a"), ("", "b"), ("", "c"))  # of dead letters
ENTITIES = ("*", "*", "*", "a", "b", "a*", "x", "x/*", "x/a.*", "y/*", "x/a.b")
# The last eight bytes of a consumer's id name its member process.
CONSUMERS = (("root", "process1"), ("root", "process1"), ("root", "process2"), ("team", "process2"))
FLOW_VALUES = {  # The first is the default.
    "paused": (*[False] * 5, True),
    "rate_limit": (0, 0, 1, 3, 10),
    "rate_period_ms": (0, 500, 2_000),
    "rate_burst": (0, 1, 4),
    "max_unacked": (0, 0, 1, 2, 6),
    "group_max_unacked": (0, 1, 2, 2, 3, 50),
    "group_rate_limit": (0, 0, 0, 1, 3),
    "group_rate_period_ms": (0, 500, 2_000),
    "group_rate_burst": (0, 1, 3),
    "unique_until": ("", "delivery", "ack"),
    "unique_for_ms": (0, 0, 500, 4_000),
}
# Queues without features in state version 1, and in the newest; all features but flow control and unique jobs; one
# busy queue with these two; everything.
FOCUSES = FIRST, PLAIN, DELIVERY, FLOW, ALL = "first", "plain", "delivery", "flow", "all"
STEPS = 40


def with_later_options(rng: Random, features: QueueFeatures, focus: str) -> QueueFeatures:
    """Add random values for the options that `random_features` lacks."""
    empties_key = features.keeps_routing_keys and rng.random() < 0.2
    features = replace(features, empty_dead_letter_routing_key=empties_key, consumer_timeout_ms=rng.choice((0, 3_000)))
    features = replace(features, job_figures=rng.choice(("", "always")))  # It must change nothing.
    features = replace(features, job_history_ms=60_000 * bool(features.job_figures))  # Likewise.
    if focus == FLOW:
        features = replace(features, single_active_consumer=False, exclusive=False, auto_delete=False, expires_ms=0)
        features = replace(features, message_ttl_ms=0)
    flow = {name: rng.choice(values) for name, values in FLOW_VALUES.items()}
    return features if focus == DELIVERY else replace(features, **flow)


def random_retention(rng: Random) -> dict[str, int]:
    return {"retention_ms": rng.choice((0, 1_000, 5_000, 32_000)), "retention_bytes": rng.choice((0, 4, 48))}


def random_role(rng: Random) -> Role:
    permissions = [c.Permission(Action.BATCH_ACK, ("*",), ())]
    for action in (*NAMED_ACTIONS, Action.SUBMIT_BATCHED_MESSAGES, Action.GET_MESSAGES):
        denied = rng.sample([each for each in ENTITIES if each != "*"], rng.choice((0, 0, 1)))
        denied = denied or rng.sample((*QUEUES, LATER), rng.random() < 0.3)  # Other queues inherit these.
        allowed = *dict.fromkeys(rng.sample(ENTITIES, 4)), rng.choice(("a-dlq", "b-dlq", "c-dlq*", HELD))
        permissions.append(c.Permission(action, allowed, tuple(denied)))
    return Role(tuple(permissions), KEYS)


class Sequence:
    """An administrator and a user with a narrow role do anything to a few queues and exchanges."""

    def __init__(self, rng: Random, focus: str, replicas: type[Replicas] = Replicas) -> None:
        self.focus, self.is_plain = focus, focus in (FIRST, PLAIN)
        self.names = {FIRST: QUEUES[:2], PLAIN: QUEUES[:2], FLOW: QUEUES[:1]}.get(focus, QUEUES)
        self.has_routes = focus in (DELIVERY, ALL)
        self.replicas = replicas(version=versions.FIRST if focus == FIRST else versions.KNOWN)
        self.root, roles = self.replicas.root, {"team": random_role(rng)} if self.has_routes else {}
        for role in roles.values():
            assert self.replicas.apply(c.CreateRole(self.root, "narrow", "{}", role.permissions)) == Done()
        self.team = self.replicas.user("team", "narrow" if roles else "ROOT")
        self.consumers = [self._log_in(*each) for each in CONSUMERS]
        self.comparison = Comparison(self.replicas, roles)
        self.model, self._apply = self.comparison.model, self.comparison.apply
        self.declarations: dict[str, c.DeclareQueue] = {}
        self.settled: list[c.AnyCommand] = []

    def run(self, rng: Random) -> None:
        """Begin with queues and bindings, because few sequences would come so far by chance."""
        for name in self.names:
            self._declare(rng, self.root, name)
        if self.has_routes:
            for name in EXCHANGES:
                kind, alternate = rng.choice((*FIRST_KINDS, "topic")), rng.choice(("", *EXCHANGES))
                self._apply(c.DeclareExchange(self.root, name, kind, alternate))
            for _ in range(4):
                self._apply(c.AddBinding(self.root, *self._binding(rng)))
        weights = self._weigh_steps()
        for step in (self.publish, *rng.choices(list(weights), list(weights.values()), k=STEPS)):
            step(rng)
        if self.has_routes:
            self.comparison.compare_permissions(self.team)
        for caller in self.consumers:  # Whatever is left can then be fetched.
            self._apply(c.CloseSession(caller))
        for name in list(self.model.queues):
            self._apply(c.LeaseMessages(self.root, name, 1_000, limits.MIB, 2_000))

    def _weigh_steps(self) -> dict[Any, float]:
        weights = {self.publish: 5, self.consume: 10, self.pass_time: 5, self.fail_again_and_again: 1}
        weights |= {self.declare: 1, self.purge_or_redrive: 2, self.close_session: 1}
        if self.focus != FIRST:
            weights |= {self.die_again_and_again: 1}
        if self.focus != FLOW:
            weights |= {self.delete_or_bind: 1.5}
        if self.focus in (PLAIN, DELIVERY):
            weights |= {self.append_to_stream: 2}
        if self.focus == PLAIN:
            weights |= {self.ask_for_dead_letters: 1}
        if not self.is_plain:
            weights |= {self.configure: 1, self.renew: 1}
        if self.focus in (FLOW, ALL):
            weights |= {self.change_flow: 3, self.change_job: 2}
        if self.has_routes:
            weights |= {self.change_routes: 2, self.requeue_into_a_full_queue: 1, self.take_over: 1, self.set_clock: 1}
        if self.focus == ALL:
            weights |= {self.use_delayed_exchange: 3, self.use_schedule: 3}
        return weights

    def _log_in(self, user: str, process: str) -> c.Caller:
        return self.replicas.login(user, f"{self.replicas.index:08}{process}")

    def _apply_together(self, kind: Any, commands: list[Any]) -> None:
        is_batch = len(commands) > 1 and self.focus != FIRST
        for command in [kind(tuple(commands))] if is_batch else commands:
            self._apply(command)

    def _caller(self, rng: Random) -> c.Caller:
        return self.team if rng.random() < 0.3 else self.root

    def _queue(self, rng: Random) -> str:
        """Return the name of a queue, mostly of one that has messages."""
        names = [each for each in self.model.queues if each != HELD]
        filled = [each for each in names if self.model.queues[each].messages]
        return rng.choice(filled if filled and rng.random() < 0.8 else [*names, *self.names, REPLIES])

    # --- administration ---
    def declare(self, rng: Random) -> None:
        self._declare(rng, self._caller(rng), rng.choice((*QUEUES, REPLIES) if self.has_routes else self.names))

    def _declare(self, rng: Random, caller: c.Caller, name: str) -> None:
        if name not in self.model.queues or self.is_plain:
            features = with_later_options(rng, random_features(rng, TARGETS if self.has_routes else ()), self.focus)
            if name == REPLIES:
                features = QueueFeatures(exclusive=True, overflow="skip")
            has_dlq = name != REPLIES and not features.routes_dead_letters and rng.random() < 0.7
            attempts, max_bytes = rng.choice((-1, 0, 1, 2, 3)), rng.choice((0, 0, 9)) if self.has_routes else 0
            command = c.DeclareQueue(caller, name, name, self._size(rng), attempts, has_dlq, max_bytes)
            self.declarations[name] = command if self.is_plain else replace(command, features=features)
        self._apply(replace(self.declarations[name], caller=caller))

    def ask_for_dead_letters(self, rng: Random) -> None:
        """A worker sets the job defaults. Commands, files and resources add the queue, and set its limits."""
        lacking = [name for name, queue in self.model.queues.items() if not (queue.own_dlq or queue.is_dlq)]
        name = rng.choice(lacking) if lacking else self._queue(rng)
        limit = c.ConfigureQueue(self.root, name + limits.DEAD_LETTER_SUFFIX, self._size(rng), -1, 0)
        commands = c.SetJobDefaults(self.root, name, True), c.AddDeadLetterQueue(self.root, name), limit
        for command in rng.sample(commands, 3):
            self._tick()
            self._change(command)

    def _size(self, rng: Random) -> int:
        return rng.choice((8, 20, 40) if self.focus == FLOW else (3, 6, 20))

    def delete_or_bind(self, rng: Random) -> None:
        caller, name, key = self._caller(rng), self._queue(rng), rng.choice(self.names)
        if name == REPLIES or rng.random() < 0.25:
            self._apply(c.DeleteQueue(caller, name))
        else:
            self._apply(c.Bind(caller, name, key) if rng.random() < 0.6 else c.Unbind(self.root, name, key))

    def _queue_to_change(self, rng: Random) -> Queue | None:
        if self.focus != DELIVERY:  # The ticks that apply new limits must have no other work.
            self._tick()
        name = self._queue(rng)
        return None if name == REPLIES else self.model.queues.get(name)

    def _change(self, command: c.AnyCommand) -> None:
        self.comparison.is_sweeping = self.focus != DELIVERY
        self._apply(command)
        if self.comparison.is_sweeping:
            self._tick()

    def configure(self, rng: Random) -> None:
        if (queue := self._queue_to_change(rng)) is None:
            return
        features = changed_features(rng, queue.options, TARGETS if self.has_routes and not queue.own_dlq else ())
        features = with_later_options(rng, features, self.focus)
        if queue.is_dlq:
            allowed = ("message_ttl_ms", "retry_delay_ms", "limits_exclude_unacked", *GROUP_EXCEPTION_OPTIONS)
            features = QueueFeatures(**{name: getattr(features, name) for name in allowed})
        elif rng.random() < 0.1:
            features = replace(features, max_priority=1)
        limited = self._size(rng), queue.max_attempts, queue.max_bytes
        self._change(c.ConfigureQueue(self._caller(rng), queue.name, *limited, features))

    def change_flow(self, rng: Random) -> None:
        if (queue := self._queue_to_change(rng)) is None or queue.is_dlq:
            return
        if rng.random() < 0.5:
            changes = tuple((name, rng.choice(FLOW_VALUES[name])) for name in rng.sample(list(FLOW_VALUES), 4))
            self._change(c.ChangeQueue(self.root, queue.name, changes))
            return
        group, names = rng.choice("gghi"), rng.sample(GROUP_EXCEPTION_OPTIONS, 2)
        changes = tuple((name, rng.choice(sorted(set(FLOW_VALUES[name])))) for name in names)
        if queue.exceptions and rng.random() < 0.4:
            group, changes = min(queue.exceptions), tuple((n, FLOW_VALUES[n][0]) for n in GROUP_EXCEPTION_OPTIONS)
        self._change(c.ChangeGroups(self.root, queue.name, ((group, changes),)))

    def change_routes(self, rng: Random) -> None:
        for _ in range(3):
            caller, name = rng.choice((self.team, self.root)), rng.choice(EXCHANGES)
            alternate = rng.choice(("", *EXCHANGES))
            named = sorted(each[:4] for each in self.model.routing.bindings if each.exchange)
            commands: tuple[c.AnyCommand, ...] = (
                c.AddBinding(caller, *self._binding(rng)),
                c.RemoveBinding(caller, *rng.choice([*named, self._binding(rng)])),
                c.DeclareExchange(caller, name, rng.choice(FIRST_KINDS), alternate),
                c.ConfigureExchange(caller, name, alternate),
                c.DeleteExchange(caller, name),
            )
            self._apply(rng.choices(commands, (10, 3, 4, 2, 1))[0])

    def _binding(self, rng: Random) -> tuple[str, str, str, bool]:
        destination = rng.choice((*QUEUES, *QUEUES, *EXCHANGES))
        return rng.choice(EXCHANGES), rng.choice(PATTERNS), destination, destination in EXCHANGES

    def purge_or_redrive(self, rng: Random) -> None:
        name, share = self._queue(rng), 0 if self.focus == FIRST else rng.choice((0, 0.3, 0.3))
        queue = self.model.queues.get(name)
        ids = ranges_of(each.id for each in queue.messages if each.id and rng.random() < share) if queue else ()
        if name.endswith(limits.DEAD_LETTER_SUFFIX) and rng.random() < 0.8:
            target = rng.choice(QUEUES if self.has_routes else ("", "", *self.names))
            self._apply(c.Redrive(self.root, name, 99 if ids else rng.randint(0, 5), target, ids))
        elif rng.random() < 0.1:
            self._apply(c.Redrive(self.root, rng.choice(QUEUES), 1))
        elif (share := rng.random()) > 0.8 and not self.model.is_first_version:
            self._apply(c.Purge(self.root, name, only_backlog=True))
        else:
            self._apply(c.Purge(self.root, name, share < 0.5, ids))

    def change_job(self, rng: Random) -> None:
        name = self._queue(rng)
        messages = self.model.queues[name].messages if name in self.model.queues else []
        if rng.random() < 0.4:
            ids = ranges_of(m.id for m in messages if m.id and rng.random() < 0.6)
            later = c.Reschedule(self.root, name, ids, rng.choice((1, 700, 20_000)))
            self._apply(rng.choice((c.RunNow(self.root, name, ids), later)))
            return
        for digest in rng.sample(list(DIGESTS), 2):
            self._apply(rng.choice((c.CancelByKey, c.FreeKey, c.FreeLeasedKey))(self.root, name, digest))

    # --- publishing ---
    def publish(self, rng: Random) -> None:
        publishes = [self._publish(rng) for _ in range(rng.randint(1, 4 if self.has_routes else 2))]
        if self.focus == FLOW and rng.random() < 0.3:  # Single messages of one entry may share a range.
            marks = c.DeliveryOptions(priority=rng.choice((0, 0, 1)), ttl_ms=rng.choice((0, 0, 1_500)))
            singles = [frame(self.root, ("a", bytes(rng.randint(1, 3)))) for _ in range(rng.randint(2, 9))]
            publishes = [replace(each, delivery_options=(self._regroup(rng, marks),)) for each in singles]
        if self.focus in (FLOW, ALL) and rng.random() < 0.5:
            publishes = [_with_unique_keys(rng, each) for each in publishes]
        self._apply_together(c.EnqueueBatch, publishes)

    def use_delayed_exchange(self, rng: Random) -> None:
        declaration = write_declaration({"x-delayed-type": "direct"})
        self._apply(c.DeclareExchange(self.root, LATER, "direct", declaration=declaration))
        marks, key = replace(random_marks(rng, 0), delay_ms=rng.choice((1, 1_000)), deliver_at_ms=0), rng.choice("ab")
        sent = frame(self.root, *[(key, b"12")] * rng.randint(1, 3), exchanges=(LATER,), delivery_options=(marks,))
        self._apply(_with_unique_keys(rng, sent) if rng.random() < 0.5 else sent)
        for name in rng.sample(QUEUES, rng.randint(1, 3)):
            self._apply(c.AddBinding(self.root, LATER, key, name))
        held = self.model.queues[HELD].messages if HELD in self.model.queues else ()  # It needs a routable message.
        if ids := ranges_of(each.id for each in held if rng.random() < 0.1):
            self._apply(rng.choice((c.RunNow(self.root, HELD, ids), c.Purge(self.root, HELD, False, ids))))

    def use_schedule(self, rng: Random) -> None:
        key, period = rng.choice("aab"), (self.model.timer_ms + self.model.first_offset_ms) // PERIOD_MS
        for _ in range(4):
            due_ms = (period + rng.randint(-4, 2)) * PERIOD_MS
            headers = header_set(occurrence(due_ms, due_ms + PERIOD_MS, catch_up=rng.random() < 0.3))
            self._apply(frame(self.root, (key, b"1"), headers=join_headers([(1, headers)])))
        if rng.random() < 0.4:
            self._apply(c.ChangeSchedule(self.root, key, "nightly", rng.choice(("pause", "resume", "forget"))))

    def append_to_stream(self, rng: Random) -> None:
        if self.model.stream is None:
            self._apply(stream_declaration(self.root, STREAM, **random_retention(rng)))
        for _ in range(rng.randint(1, 4)):
            self._apply(frame(self.root, (STREAM, bytes(rng.choice((1, 2, 20))))))

    def _regroup(self, rng: Random, marks: c.DeliveryOptions) -> c.DeliveryOptions:
        return replace(marks, group=rng.choice(("", *"gghijk"))) if self.focus == FLOW else marks

    def _publish(self, rng: Random) -> c.Enqueue:
        caller, is_batch = self._caller(rng), rng.random() < {FIRST: 1, PLAIN: 0.5}.get(self.focus, 0.15)
        keys = rng.sample((*QUEUES, *(QUEUES if is_batch else KEYS), REPLIES), 2) if self.has_routes else self.names
        firsts = [(rng.choice(keys), bytes(rng.randint(0, 3))) for _ in range(rng.randint(1, 4))]
        plain = batch(caller, *(each for each in firsts for _ in range(rng.choice((1, 1, 3)))))
        if is_batch or self.is_plain:
            return plain if is_batch else frame_of(plain)
        unjoined = c.EnqueueFrame(caller, plain.routing_keys, plain.runs, plain.bodies)
        made = frame_of(plain) if rng.random() < 0.3 else unjoined
        if self.has_routes:
            choices = [("", "", *EXCHANGES) if key in (*QUEUES, REPLIES) else EXCHANGES for key in made.routing_keys]
            made = replace(made, exchanges=tuple(map(rng.choice, choices)))
        wall_ms = self.model.timer_ms + self.model.first_offset_ms
        marks = tuple(self._regroup(rng, random_marks(rng, wall_ms)) for _ in made.runs)
        return replace(made, delivery_options=marks) if rng.random() < 0.8 else made

    # --- consuming ---
    def consume(self, rng: Random) -> None:
        self._apply_together(c.ConsumerBatch, [self._consumer_command(rng) for _ in range(rng.randint(1, 4))])

    def _settlement(self, rng: Random, caller: c.Caller, queue: Queue, first: Message) -> c.AnyCommand:
        others = [each for each in queue.messages if rng.random() < (0.6 if each.holder == first.holder else 0.05)]
        named = caller, queue.name, ranges_of(each.id for each in (first, *others) if each.id)
        nack = c.Nack(*named, True, others_polling=self.focus not in (FLOW, ALL) and rng.random() < 0.3)
        commands = [c.Ack(*named, True), nack, nack, c.Reject(*named)]
        if self.focus != FIRST:
            delays_ms = tuple(rng.choice((0, 300, 5_000)) for _ in named[2])
            commands += [c.Ack(*named, True, True), replace(nack, delays_ms=delays_ms)]
        self.settled.append(rng.choice(commands))
        return self.settled[-1]

    def _consumer_command(self, rng: Random) -> c.AnyCommand:
        callers, queues = {each.consumer: each for each in self.consumers}, self.model.queues.values()
        held = [(callers[each.holder], q, each) for q in queues for each in q.messages if each.holder in callers]
        if held and rng.random() < 0.5:
            return self._settlement(rng, *rng.choice(held))
        if self.settled and rng.random() < 0.15:  # A retry, or the same ids from another consumer.
            earlier = rng.choice(self.settled)
            return replace(earlier, caller=callers.get(earlier.caller.consumer, self.root))
        caller, name = rng.choice(self.consumers), self._queue(rng)
        if name in self.model.queues and self.model.queues[name].is_tracked:
            subscribed = [each.consumer for each in self.model.queues[name].subscriptions]
            if not subscribed or rng.random() < 0.25:
                return c.Subscribe(caller, name, caller.consumer, rng.choice(("", "one")))
            if rng.random() < 0.2:
                return c.Unsubscribe(name, rng.choice(subscribed), rng.choice((0, limits.SUBSCRIPTION_LINGER_MS)))
            caller = rng.choice([caller, *(each for each in self.consumers * 2 if each.consumer in subscribed)])
        amount, is_repeated = rng.choice((1, 1, 2, 3, 30)), self.focus != FIRST and rng.random() < 0.15
        return c.LeaseMessages(caller, name, amount, limits.MIB, rng.choice((2_000, 20_000)), is_repeated)

    def renew(self, rng: Random) -> None:
        """Do what a member does for its consumers, each of which has one queue."""
        for consumer in (each.consumer for each in self.consumers):
            names = [name for name, queue in self.model.queues.items() if queue.held_by(consumer)]
            if len(names) == 1:
                timeouts_ms = ((consumer, self.replicas.machine.consumer_timeout_ms(names[0])),)
                self._apply(c.RenewAll(consumer[-8:], consumer, consumer, 15_000, timeouts_ms=timeouts_ms))

    def fail_again_and_again(self, rng: Random) -> None:
        caller, name = rng.choice(self.consumers), self._queue(rng)
        nacks = rng.random() < 0.5  # Otherwise its leases expire.
        if self.has_routes:
            self._apply(c.Subscribe(caller, name, caller.consumer, ""))
        for _ in range(3):
            self._apply(c.LeaseMessages(caller, name, 3, limits.MIB, 1_000))
            if name not in self.model.queues or not (held := self.model.queues[name].held_by(caller.consumer)):
                return
            if nacks:
                self._apply(c.Nack(caller, name, ranges_of(each.id for each in held if each.id), True))
            self.comparison.pass_time(1_200)
            self._tick()

    def die_again_and_again(self, rng: Random) -> None:
        at, name = rng.randrange(len(self.consumers)), self._queue(rng)
        for _ in range(rng.randint(2, 5)):
            self._reconnect(self.consumers[at], is_broken=True)
            fetch = c.LeaseMessages(self.consumers[at], name, rng.choice((1, 3, 30)), limits.MIB, 2_000)
            fetches = [fetch, fetch, fetch, replace(fetch, queue=self._queue(rng))]
            self.comparison.pass_time(rng.choice((0, 0, 20)))
            self._apply(c.ConsumerBatch(tuple(rng.sample(fetches, 4))))

    def requeue_into_a_full_queue(self, rng: Random) -> None:
        """If its limits exclude unacked messages, the last publishes find the queue above them (Q-2)."""
        names = [name for name, queue in self.model.queues.items() if queue.options.limits_exclude_unacked]
        caller, name = rng.choice(self.consumers), rng.choice(names or QUEUES)
        publishes = c.EnqueueBatch((batch(self.root, (name, b"12")),) * 4)
        self._apply(c.Subscribe(caller, name, caller.consumer, ""))
        for command in (publishes, c.LeaseMessages(caller, name, 30, limits.MIB, 20_000), publishes):
            self._apply(command)
        self._reconnect(caller, is_broken=False)
        self._apply(publishes)

    def take_over(self, rng: Random) -> None:
        """One subscriber leaves while it holds messages, and another one comes."""
        tracked = [name for name, queue in self.model.queues.items() if queue.is_tracked]
        name, (first, second) = rng.choice(tracked or QUEUES), rng.sample(self.consumers, 2)
        self._apply(batch(self.root, (name, b"1"), (name, b"2")))
        commands = (
            c.Subscribe(first, name, first.consumer, rng.choice(("", "one"))),
            c.LeaseMessages(first, name, 1, limits.MIB, 2_000),
            c.Unsubscribe(name, first.consumer, rng.choice((0, limits.SUBSCRIPTION_LINGER_MS))),
            c.Subscribe(second, name, second.consumer, "one"),
            c.LeaseMessages(second, name, 1, limits.MIB, 2_000),
        )
        self._apply(c.ConsumerBatch(commands))

    def close_session(self, rng: Random) -> None:
        self._reconnect(rng.choice(self.consumers), is_broken=self.focus != FIRST and rng.random() < 0.5)

    def _reconnect(self, caller: c.Caller, *, is_broken: bool) -> None:
        self._apply(c.CloseSession(caller, is_broken=is_broken))
        self.consumers[self.consumers.index(caller)] = self._log_in(caller.user, caller.consumer[-8:].decode())

    # --- time ---
    def pass_time(self, rng: Random) -> None:
        """Go to just before or exactly to the next due time, or anywhere. The leader's tick may be late."""
        due_ms = self.replicas.machine.next_due_ms() or 0
        until_ms = max(1, min(due_ms - self.replicas.now_ms, 60_000))
        long_ms = {DELIVERY: 16_000, ALL: 16_000, FLOW: 300}.get(self.focus, 130_000)
        self.comparison.pass_time(rng.choice((until_ms - 1, until_ms, until_ms, 50, 1_000, 1_000, 5_000, long_ms)))
        if self.has_routes and rng.random() < 0.5:
            self._apply(c.RenewSubscriptions(rng.choice((b"process1", b"process2"))))
        if rng.random() < 0.7:
            self._tick()

    def _tick(self) -> None:
        """Tick until nothing is due. The last tick shows that the model has nothing to do either."""
        for _ in range(100):
            self.comparison.supply_routing_keys()
            due_ms = self.replicas.machine.next_due_ms()
            is_due = due_ms is not None and due_ms <= self.replicas.now_ms
            self.comparison.is_sweeping &= is_due
            self._apply(c.Tick())
            if not is_due:
                return
        raise AssertionError("ticks without end")

    def set_clock(self, rng: Random) -> None:
        step_ms = rng.choice((300, -300, 4_000, -4_000))
        self._apply(c.SetClock((self.replicas.machine.log_time_converter.offset_ms or 0) + step_ms))


def _with_unique_keys(rng: Random, command: c.Enqueue) -> c.Enqueue:
    if not isinstance(command, c.EnqueueFrame):
        return command
    has_rules = rng.random() < 0.6
    possible = [each for each, (_, rule) in UNIQUE_KEYS.items() if has_rules or rule == NO_RULE]
    sets = rng.choices([b"", *rng.sample(possible, 4)], k=sum(run.count for run in command.runs))
    return replace(command, headers=join_headers((1, each) for each in sets))
