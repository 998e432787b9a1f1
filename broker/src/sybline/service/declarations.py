"""Declares and changes queues, for all adapters (Q-1, Q-3, Q-9).

A command carries the queue's resolved options, and the `QueueDefinition`: the type, arguments and options as the client
declared them.

An unlimited `max_attempts` and a `max_attempts` of 1 can each be stored in two ways. An equivalent redeclaration reuses
the existing queue's stored values.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import structs

from sybline.queue_options import (
    BY_NAME,
    FLOW_OPTIONS,
    UNIQUE_OPTIONS,
    InvalidOption,
    QueueOptions,
    check_combination,
    check_dead_letter_queue,
    check_stream,
)
from sybline.queue_options.flow_keys import (
    FLOW_ARGUMENTS,
    read_flow_keys,
)
from sybline.queue_options.job_limits import read_job_limits
from sybline.queue_options.rates import RATE_PREFIXES, Rate
from sybline.service.context import ApiContext
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.validation import check_dead_letter_target, check_queue_name
from sybline.state_machine.commands import (
    AddDeadLetterQueue,
    AnyCommand,
    Caller,
    ChangeQueue,
    ConfigureQueue,
    DeclareQueue,
    OptionChanges,
    SetJobDefaults,
)
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.queue_definition import QueueDefinition, derive_options_without_policy
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.declared.stored_options import (
    DEFAULT_FEATURES,
    FIXED_FIELDS,
    Options,
    QueueConfig,
    StoredOptions,
)
from sybline.state_machine.queues.job_defaults import replaces_limits
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected

_CHANGE_ATTEMPTS_MAX: Final = 20  # Each attempt that fails has lost to a change that succeeded.
_PERIOD_HINT: Final = "the rates are equal, but the period must be the same too"
Propose: TypeAlias = Callable[[AnyCommand], Awaitable[AnyReply]]


class Difference(NamedTuple):
    """An option or an argument in which a redeclaration differs from the queue."""

    name: str
    received: object
    current: object
    hint: str = ""  # Why the values differ, if they look equivalent.


class QueueDeclarations:
    """Declares and changes queues for one caller. It reads the local state, so catch up with the leader first."""

    def __init__(self, api_context: ApiContext, caller: Caller, propose: Propose) -> None:
        self._machine = api_context.machine
        self._settings = api_context.settings
        self._caller = caller
        self._propose = propose

    def _find_queue(self, name: str) -> QueueStats | None:
        return self._machine().queue(self._caller.queue_key(name))

    async def declare(self, name: str, key: str, request: QueueRequest, *, retry_limit: int | None = None) -> AnyReply:
        """Create a queue, or check that it is as requested. The reply may be a rejection.

        Args:
            name: A valid name.
            key: A valid routing key.
            request: Omitted options match any value, so that a program keeps working after a default has changed.
            retry_limit: The legacy API's `retryLimit`, which a new queue stores unchanged as its attempt limit.

        Raises:
            InvalidOption: the request is invalid.
            CallError: its dead-letter target is not a valid name.
        """
        if (queue := self._find_queue(name)) is not None:
            if queue.has_job_defaults and queue.has_default_dead_letter_queue:  # A worker has come first.
                request = replace(request, dead_letters=False)
            return await self._redeclare(queue, key, request)
        definition = self._build_definition(request)
        config, features = derive_options_without_policy(definition)
        if retry_limit is not None:
            config = structs.replace(config, retry_limit=retry_limit)
        return await self._propose(self._build_declare_command(name, key, StoredOptions(config, features), definition))

    def _build_definition(self, request: QueueRequest) -> QueueDefinition:
        definition = request.to_definition(self._settings.queue_defaults())
        features = derive_options_without_policy(definition).features
        check_dead_letter_target(features.dead_letter_exchange, features.dead_letter_routing_key)
        return definition

    def _build_declare_command(
        self, name: str, key: str, own: StoredOptions, definition: QueueDefinition | None
    ) -> DeclareQueue:
        features = None if own.features == DEFAULT_FEATURES else own.features  # None matches any features.
        config = structs.asdict(own.config)
        return DeclareQueue(self._caller, name, key, features=features, definition=definition, **config)

    async def _redeclare(self, queue: QueueStats, key: str, request: QueueRequest) -> AnyReply:
        """Propose a redeclaration with all options, because a temporary queue may be gone when it is applied."""
        declared, wanted = queue.declared, request.options.non_limit_options()
        if request.queue_type and (difference := compare_arguments(queue, request)):
            return _queue_exists_reply(queue, difference)
        candidates = ((declared.own, declared.definition), (declared.original_options, declared.original))
        matching = [each for each in candidates if not any(_find_differences(wanted, each[0].by_name()))]
        if not matching:
            return _queue_exists_reply(queue, next(_find_differences(wanted, declared.own.by_name())))
        stored, definition = matching[0]
        config = structs.replace(_resolve_limits(queue, request), dead_letter=request.dead_letters)
        own = StoredOptions(config, stored.features if wanted or request.queue_type else DEFAULT_FEATURES)
        reply = await self._propose(
            self._build_declare_command(queue.name, key, own, definition if own == stored else None)
        )
        if reply == Done(changed=False) and self._needs_explicit_overflow_reject(queue, request):
            await self.update(queue.name, QueueOptions(overflow="reject"))
        return reply

    def _needs_explicit_overflow_reject(self, queue: QueueStats, request: QueueRequest) -> bool:
        """Return whether a requested overflow `reject` must be stored explicitly.

        `reject` is also the default, but a policy can override a default.
        """
        is_default = "overflow" not in dict(queue.declared.definition.options)
        is_reject = request.options.overflow == queue.declared.own.features.overflow == "reject"
        return is_reject and is_default and self._machine().queue_owner(queue.key) is None

    async def reset_idle_expiry(self, queue: QueueStats) -> None:
        """Reset a queue's idle-expiry timer by redeclaring it (F-10), if the user has the permission.

        If the queue is deleted meanwhile, it is recreated as first declared, without any later changes to its options.
        """
        # The timer of a queue with a consumer is not running. Celery redeclares its queue of results for each task.
        if queue.options.expires_ms and queue.keys and not self._machine().subscription_count(queue.key):
            key = queue.name if queue.name in queue.keys else queue.keys[0]
            await self._propose(
                self._build_declare_command(queue.name, key, queue.declared.original_options, queue.declared.original)
            )

    async def update(self, name: str, options: QueueOptions, *, is_batched: bool = False) -> None:
        """Change the specified options of a queue, and keep the others. `is_batched`: it is part of a ChangeBatch.

        Raises:
            InvalidOption: options conflict, or have no meaning for this queue.
            CallError: the change was rejected.
        """
        is_independent = options.specified().keys() <= {*FLOW_OPTIONS, *UNIQUE_OPTIONS}
        sends_change = is_independent and not is_batched
        for _ in range(_CHANGE_ATTEMPTS_MAX):  # With the reply, this member has applied the conflicting change too.
            if (queue := self._find_queue(name)) is None:
                raise queue_not_found(name)
            if _is_dead_letter_queue(queue):
                check_dead_letter_queue(options)
            check_stream(options, is_stream=queue.stream is not None)
            options = options if is_batched else _with_periods_of_the_code(queue, options)
            change = ChangeQueue(self._caller, name, list_option_changes(options))
            reply = await self._propose(change if sends_change else self._build_merged_change(queue, options))
            if not (isinstance(reply, Rejected) and reply.reason is Reason.OPTIONS_CHANGED):
                break
        if isinstance(reply, Rejected):
            raise rejection_error(reply)

    async def add_dead_letter_queue(self, name: str) -> None:
        """Give a queue its own dead-letter queue (Q-10). Raises the same errors as `update`."""
        check_queue_name(name, field="name", dead_letter=True)
        if (queue := self._find_queue(name)) is not None:
            check_combination(QueueOptions(**queue.declared.own.by_name()), dead_letters=True)
        if isinstance(reply := await self._propose(AddDeadLetterQueue(self._caller, name)), Rejected):
            raise rejection_error(reply)

    async def set_job_defaults(
        self,
        name: str,
        *,
        enabled: bool,
        history_ms: int | None = None,
        job_limits: object = None,
        keeps_limits: bool = False,
    ) -> AnyReply:
        """Turn the job defaults of a queue on or off (Q-10). The reply may be a rejection.

        Workers ask for them at each start, so that needs no permission and no log entry once a queue has them.

        Raises:
            InvalidOption: `history_ms`, their value for `job_history_ms`, is out of range, or `job_limits` are invalid.
        """
        check_queue_name(name, field="name", dead_letter=enabled)
        queue = self._find_queue(name)
        QueueOptions(job_history_ms=history_ms).check()
        is_overridden = queue and history_ms and queue.declared.own.features.job_history_ms
        if is_overridden or (queue and queue.default_history_ms == history_ms):
            history_ms = None
        wanted = None if job_limits is None else read_job_limits(job_limits)
        if not replaces_limits(queue.job_limits if queue else None, wanted, keeps=keeps_limits):
            wanted, keeps_limits = None, False
        is_as_wanted = enabled and history_ms is None and wanted is None
        if (
            is_as_wanted
            and queue
            and queue.has_job_defaults
            and (queue.dead_letters or queue.options.routes_dead_letters)
        ):
            return Done(changed=False)
        return await self._propose(SetJobDefaults(self._caller, name, enabled, history_ms, wanted, keeps_limits))

    def _build_merged_change(self, queue: QueueStats, options: QueueOptions) -> ConfigureQueue:
        """Return a command that sets all of the queue's options. It is rejected if they change concurrently."""
        options = replace(options, **dict[str, Any](list_option_changes(options)))
        own = queue.declared.own
        wanted = options.with_defaults(QueueOptions(**own.by_name())).with_max_retry_delay_raised(options)
        for name in (name for name in FIXED_FIELDS if getattr(wanted, name) != getattr(own.features, name)):
            raise rejection_error(Rejected(Reason.OPTION_FIXED, queue.name, (name,)))
        check_combination(wanted, dead_letters=own.config.dead_letter)
        command = self._build_change(queue, _apply_option_changes(own, wanted.specified()))
        # No default would replace an option of flow control, or one that the cluster does not have yet.
        named = (name for name in options.specified() if name not in FLOW_OPTIONS)
        explicit = tuple(name for name in named if BY_NAME[name].since <= self._machine().version)
        expected = own.config.size, own.config.retry_limit, own.config.max_bytes, own.features
        return structs.replace(command, explicit=explicit, expected=expected)

    def _build_change(self, queue: QueueStats, wanted: StoredOptions) -> ConfigureQueue:
        config, features = wanted.config, None if wanted.features == queue.declared.own.features else wanted.features
        return ConfigureQueue(self._caller, queue.name, config.size, config.retry_limit, config.max_bytes, features)

    async def redefine(self, queue: QueueStats, request: QueueRequest) -> AnyReply:
        """Replace the whole definition of a queue, keeping its messages. Raises the same errors as `declare`."""
        if _is_dead_letter_queue(queue):
            raise InvalidOption("type", "a dead-letter queue has no definition to replace; change its options instead")
        definition = self._build_definition(replace(request, dead_letters=queue.declared.own.config.dead_letter))
        own = derive_options_without_policy(definition)
        command = structs.replace(self._build_change(queue, own), features=own.features, definition=definition)
        return await self._propose(structs.replace(command, explicit=("paused",) * request.specifies_paused))


def list_option_changes(options: QueueOptions) -> OptionChanges:
    """Return the specified options. Removing a rate limit also removes its period and its burst."""
    changes = options.specified()
    for prefix in RATE_PREFIXES:
        if changes.get(f"{prefix}rate_limit") == 0:
            changes = {f"{prefix}rate_period_ms": 0, f"{prefix}rate_burst": 0} | changes
    return tuple(changes.items())


def _with_periods_of_the_code(queue: QueueStats, options: QueueOptions) -> QueueOptions:
    """A rate without a period keeps the queue's, also where that comes from the application's code."""
    given, own, of_code = options.specified(), queue.declared.own.by_name(), dict(queue.job_limits or ())
    for prefix in RATE_PREFIXES:
        limit, period = f"{prefix}rate_limit", f"{prefix}rate_period_ms"
        if given.get(limit) and of_code.get(period) and not (own[limit] or own[period]):
            given.setdefault(period, of_code[period])
    return QueueOptions(**given)


def _is_dead_letter_queue(queue: QueueStats) -> bool:
    return bool(queue.source or not queue.keys)  # No other queue can be without routing keys.


def _apply_option_changes(own: StoredOptions, changes: Options) -> StoredOptions:
    """Return the queue's options `own` with `changes` applied. An unchanged `max_attempts` is not re-encoded."""
    has = own.by_name()
    config, features = StoredOptions.of({**has, **changes}, dead_letters=own.config.dead_letter)
    if changes.get("max_attempts") in (None, has["max_attempts"]):
        config = structs.replace(config, retry_limit=own.config.retry_limit)
    return StoredOptions(config, features)


def _resolve_limits(queue: QueueStats, request: QueueRequest) -> QueueConfig:
    """Return the limits to propose for a redeclaration: the current or original ones if they match the request.

    Otherwise return the requested ones, so that the state machine reports the conflict.
    """
    own, first, requested = queue.declared.own, queue.declared.original_options, request.options.limits()
    predates_dead_letter_queue = own.config.dead_letter != request.dead_letters == first.config.dead_letter
    candidates = (first,) if predates_dead_letter_queue else (own, first)
    matching = (each for each in candidates if not any(_find_differences(requested, each.by_name())))
    return (next(matching, None) or _apply_option_changes(own, requested)).config


def _find_differences(received: Options, current: Options) -> Iterator[Difference]:
    for prefix in RATE_PREFIXES:
        limit, period = f"{prefix}rate_limit", f"{prefix}rate_period_ms"
        if received.get(limit) and current.get(limit):
            yield from _compare_rates(received, current, limit, period)
            received = {name: each for name, each in received.items() if name not in (limit, period)}
    for name, each in received.items():
        if each != current.get(name):
            yield Difference(name, each, current.get(name))


def _compare_rates(received: Options, current: Options, limit: str, period: str) -> Iterator[Difference]:
    """Compare limit and period as one value. A limit without a period has that of the queue."""
    has = Rate.of(current[limit], current[period])
    asked = Rate.of(received[limit], received.get(period, has.period_ms))
    if asked != has:
        is_equally_fast = asked.limit * has.period_ms == has.limit * asked.period_ms
        yield Difference(limit, str(asked), str(has), _PERIOD_HINT if is_equally_fast else "")


def _queue_exists_reply(queue: QueueStats, difference: Difference) -> Rejected:
    values: tuple[Any, ...] = (difference.current, difference.received)
    shown = (str(value).lower() if isinstance(value, bool | None) else value for value in values)
    return Rejected(Reason.QUEUE_EXISTS, queue.name, (difference.name, *shown, difference.hint))


def compare_arguments(queue: QueueStats, request: QueueRequest) -> Difference | None:
    """Return the first difference between a redeclaration and a queue's current definition.

    Return None if the redeclaration matches either the current or the original definition.

    Raises:
        InvalidOption: an argument is invalid.
    """
    translated = request.read_arguments()
    difference = next(_compare_arguments(queue.declared.definition, request, translated), None)
    return difference if difference and any(_compare_arguments(queue.declared.original, request, translated)) else None


def _compare_arguments(has: QueueDefinition, request: QueueRequest, translated: QueueOptions) -> Iterator[Difference]:
    own = derive_options_without_policy(has).by_name()
    received: dict[str, Any] = {"auto_delete": bool(request.options.auto_delete)}
    if not has.type and request.queue_type == arguments.STREAM:
        return iter([Difference(arguments.QUEUE_TYPE, arguments.STREAM, "quorum")])
    if not has.type:  # It has no arguments. Its options beyond those of the request are like a policy in RabbitMQ.
        implied = {"limits_exclude_unacked", "drop_unroutable_dead_letters", "empty_dead_letter_routing_key"}
        implied |= set() if "x-overflow" in request.arguments else {"overflow"}
        named = {name: value for name, value in translated.specified().items() if name not in implied}
        return _find_differences(named | received, own)
    if not request.options.exclusive:  # That one ends with its connection either way.
        received = {"durable": request.durable} | received
    compared = arguments.STREAM_ARGUMENTS if has.type == arguments.STREAM else arguments.COMPARED_ARGUMENTS
    received |= {name: request.arguments.get(name) for name in compared}
    # A program that does not know the limits of flow control can share the queue with one that declares them.
    flow = read_flow_keys(request.arguments, "x-")
    if difference := next(_find_differences(flow, own), None):
        received |= {name: request.arguments[name] for name in FLOW_ARGUMENTS if name in request.arguments}
    current = has.decoded_arguments | {
        "durable": has.durable,
        "auto_delete": own["auto_delete"],
        arguments.QUEUE_TYPE: has.type,
    }
    hint = difference.hint if difference else ""
    found = _find_differences(received | {arguments.QUEUE_TYPE: request.queue_type}, current)
    return (each._replace(hint=hint) if each.name.endswith("rate-limit") else each for each in found)
