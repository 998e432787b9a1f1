"""The Hypothesis state machine that makes sequences. Its state is what earlier steps have declared and bound.

No draw depends on a broker's answer, so a seed always gives the same sequences.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import hypothesis
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, RuleBasedStateMachine, initialize, multiple, rule, run_state_machine_as_test

from tests.interop.amqp_suites.sequences import values as v
from tests.interop.amqp_suites.sequences.steps import (
    CLOSE,
    Call,
    Cancel,
    Disconnect,
    Login,
    Publish,
    SetPolicy,
    Settle,
    Step,
)

STEPS = 30  # rules of a sequence
_picks = st.sampled_from(range(6))


def _calls(method: str, *more: st.SearchStrategy[dict[str, Any]], **fields: Any) -> st.SearchStrategy[Call]:
    return st.builds(Call, v.channels, st.just(method), v.merged(st.fixed_dictionaries(fields), *more))


def _publishes(exchange: st.SearchStrategy[str], key: st.SearchStrategy[str]) -> st.SearchStrategy[Publish]:
    behind = [("basic.qos", {}), ("channel.close", CLOSE), ("basic.get", {"queue": "q1"})]
    return st.builds(
        Publish,
        v.channels,
        exchange,
        key,
        count=st.sampled_from([1, 1, 2, 4]),
        mandatory=v.rarely(3),
        properties=v.properties,
        body_bytes=v.body_bytes,
        header_bytes=v.header_bytes,
        then=v.mostly([None], behind, 5),
    )


def _settles(method: str, **fields: st.SearchStrategy[bool]) -> st.SearchStrategy[Settle]:
    return st.builds(Settle, _picks, st.just(method), st.fixed_dictionaries(fields))


def _first(step: st.SearchStrategy[Call], field: str, names: tuple[str, ...]) -> st.SearchStrategy[list[Call]]:
    def name(steps: tuple[Call, ...]) -> list[Call]:
        return [replace(each, fields={field: name} | each.fields) for each, name in zip(steps, names, strict=True)]

    return st.tuples(*[step] * len(names)).map(name)


_queue_binds = _calls(
    "queue.bind", queue=v.queues, exchange=v.sources, routing_key=v.binding_keys, arguments=v.binding_arguments
)
_exchange_binds = _calls(
    "exchange.bind",
    destination=v.exchanges,
    source=v.sources,
    routing_key=v.binding_keys,
    arguments=v.binding_arguments,
)
_gets = _calls("basic.get", queue=v.queues, no_ack=v.rarely(4))
_nacks = _settles("basic.nack", multiple=v.rarely(3), requeue=st.booleans())
_modes = st.one_of(_calls("confirm.select"), _calls("confirm.select", v.no_wait), _calls("tx.select"))
_prefetches = _calls("basic.qos", prefetch_count=st.sampled_from([1, 2, 0, 3]), global_=v.rarely(5))
_consumes = _calls(
    "basic.consume",
    v.no_wait,
    queue=v.queues,
    consumer_tag=v.consumer_tags,
    no_ack=v.rarely(5),
    no_local=v.rarely(10),
    exclusive=v.rarely(6),
    arguments=v.consumer_arguments,
)
_removals = st.one_of(
    _calls("queue.purge", v.no_wait, queue=v.queues),
    _calls("queue.delete", v.no_wait, queue=v.queues, if_unused=v.rarely(3), if_empty=v.rarely(3)),
    _calls("exchange.delete", v.no_wait, exchange=v.sources, if_unused=st.booleans()),
)
_oddities = st.one_of(
    _calls("queue.declare", queue=v.queues, passive=st.just(True), exclusive=v.rarely(4), arguments=v.queue_arguments),
    _calls("exchange.declare", exchange=v.sources, passive=st.just(True), exchange_type=v.exchange_types),
    _calls("basic.ack", delivery_tag=st.sampled_from([0, 999]), multiple=st.booleans()),
    _calls("basic.reject", delivery_tag=st.sampled_from([0, 999])),
    _calls("basic.cancel", consumer_tag=st.just("unknown")),
    _calls("basic.recover", requeue=v.mostly([True], [False], 5)),
    _calls("connection.updatesecret", new_secret=st.just(v.GUEST), reason=st.just("renewed")),
    st.builds(Login, v.logins),
)
_policies = st.builds(
    SetPolicy,
    st.sampled_from("pq"),
    st.one_of(v.policy_definitions, v.policy_definitions.map(dict), st.none()),
    v.policy_patterns,
    v.policy_targets,
    v.rarely(5),
)
_endings = st.one_of(
    _calls("channel.close", st.just(CLOSE)),
    st.builds(Disconnect, v.channels, v.mostly(["close", "drop"], ["unknown frame", "stray content"], 5)),
)


class Sequences(RuleBasedStateMachine):
    """Each rule adds a step. The more rules add a kind of step, the more frequent it is."""

    declarations: Bundle[Call] = Bundle("declarations")
    bindings: Bundle[Call] = Bundle("bindings")

    def __init__(self, finished: Callable[[list[Step]], None]) -> None:
        super().__init__()
        self._finished = finished
        self._opening: list[Step] = []
        self._steps: list[Step] = []

    def teardown(self) -> None:
        self._finished(self._opening + self._steps)

    @initialize(
        target=declarations,
        queues=_first(_calls("queue.declare", v.queue_flags, arguments=v.usual_queue_arguments), "queue", v.QUEUES),
        exchanges=_first(
            _calls(
                "exchange.declare",
                v.exchange_flags,
                exchange_type=st.sampled_from(["topic", "fanout", "direct", "headers"]),
            ),
            "exchange",
            v.EXCHANGES,
        ),
    )
    def declare_first(self, queues: list[Call], exchanges: list[Call]) -> Any:
        self._opening[:0] = queues + exchanges
        return multiple(*queues, *exchanges)

    @initialize(
        target=bindings,
        binds=st.tuples(_queue_binds, _queue_binds),
        traffic=st.tuples(_modes, _prefetches, _publishes(st.just(""), v.queues), _consumes | _gets),
    )
    def bind_first(self, binds: tuple[Call, ...], traffic: tuple[Step, ...]) -> Any:
        self._opening += binds + traffic
        return multiple(*binds)

    @rule(
        target=declarations,
        step=_calls("queue.declare", v.queue_flags, v.no_wait, queue=v.new_queues, arguments=v.queue_arguments)
        | _calls(
            "exchange.declare",
            v.exchange_flags,
            v.no_wait,
            exchange=v.new_exchanges,
            exchange_type=v.exchange_types,
            arguments=v.exchange_arguments,
        ),
    )
    def declare(self, step: Call) -> Call:
        self._steps.append(step)
        return step

    @rule(
        earlier=declarations,
        channel=st.none() | v.channels,
        flipped=v.mostly([""], ["durable", "auto_delete", "exclusive", "internal"], 3),
        arguments=v.mostly([{}], v.ODD_QUEUE_ARGUMENTS, 2),
    )
    def declare_again(self, earlier: Call, channel: str | None, flipped: str, arguments: dict[str, Any]) -> None:
        fields = {name: not value if name == flipped else value for name, value in earlier.fields.items()}
        fields["arguments"] = fields.get("arguments", {}) | arguments
        self._steps.append(Call(channel or earlier.channel, earlier.method, fields))

    @rule(target=bindings, step=st.one_of(_queue_binds, _queue_binds.map(replace), _exchange_binds))
    def bind(self, step: Call) -> Call:
        self._steps.append(step)
        return step

    @rule(earlier=bindings, verb=st.sampled_from(["unbind", "bind"]), arguments=st.none() | v.binding_arguments)
    def change_binding(self, earlier: Call, verb: str, arguments: dict[str, Any] | None) -> None:
        fields = earlier.fields if arguments is None else earlier.fields | {"arguments": arguments}
        self._steps.append(Call(earlier.channel, earlier.method.replace("bind", verb), fields))

    @rule(binding=bindings, step=_publishes(st.just(""), v.routing_keys), has_own_key=v.rarely(3))
    def publish_to_binding(self, binding: Call, step: Publish, has_own_key: bool) -> None:
        exchange = binding.fields.get("exchange", binding.fields.get("source"))
        key = step.key if has_own_key else binding.fields["routing_key"]
        self._steps.append(replace(step, exchange=exchange, key=key))

    @rule(earlier=declarations, step=_publishes(st.just(""), v.routing_keys))
    def publish_to_declared(self, earlier: Call, step: Publish) -> None:
        fields = earlier.fields
        self._steps.append(replace(step, exchange=fields.get("exchange", ""), key=fields.get("queue", step.key)))

    @rule(step=_publishes(st.just(""), v.queues))
    def publish_to_queue(self, step: Step) -> None:
        self._steps.append(step)

    @initialize(policies=st.lists(_policies, max_size=1))
    def set_policy_first(self, policies: list[Step]) -> None:
        self._opening += policies

    @rule(step=_policies)
    def set_policy(self, step: Step) -> None:
        self._steps.append(step)

    @rule(step=_gets)
    def get(self, step: Step) -> None:
        self._steps.append(step)

    @rule(publish=_publishes(st.just(""), st.sampled_from(v.QUEUES)), get=_gets, settle=_nacks)
    def fail_a_message(self, publish: Publish, get: Call, settle: Settle) -> None:
        self._steps += publish, replace(get, fields={"queue": publish.key}), settle

    @rule(step=_consumes)
    def consume(self, step: Step) -> None:
        self._steps.append(step)

    @rule(prefetch=_prefetches, consumes=st.tuples(_consumes, _consumes))
    def start_worker(self, prefetch: Call, consumes: tuple[Call, ...]) -> None:
        self._steps += prefetch, *(replace(each, channel=prefetch.channel) for each in consumes)

    @rule(step=_settles("basic.ack", multiple=v.rarely(3)) | _settles("basic.reject", requeue=st.booleans()))
    def ack_or_reject(self, step: Step) -> None:
        self._steps.append(step)

    @rule(step=_nacks)
    def nack(self, step: Step) -> None:
        self._steps.append(step)

    @rule(step=st.one_of(_prefetches, _modes, st.builds(Cancel, _picks)))
    def control(self, step: Step) -> None:
        self._steps.append(step)

    @rule(pick=_picks, method=v.mostly(["tx.commit"], ["tx.rollback"], 3))
    def end_transaction(self, pick: int, method: str) -> None:
        selects = [each for each in self._opening + self._steps if getattr(each, "method", "") == "tx.select"]
        if selects or not pick:
            self._steps.append(replace(selects[pick % len(selects)], method=method) if selects else Call("A", method))

    @rule(step=st.one_of(_removals, _oddities, _endings))
    def disturb(self, step: Step) -> None:
        self._steps.append(step)


def generate(seed: int, number: int) -> list[Step]:
    """Return one sequence of a seed.

    Each is a run of its own, because Hypothesis would go on with near copies. The first example is always the simplest.
    """
    settings = hypothesis.settings(
        max_examples=2,
        stateful_step_count=STEPS,
        phases=[hypothesis.Phase.generate],
        database=None,
        deadline=None,
        derandomize=False,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    made: list[list[Step]] = []
    machine = hypothesis.seed(f"{seed}.{number}")(partial(Sequences, made.append))
    run_state_machine_as_test(machine, settings=settings)
    return made[-1]
