"""A queue behaves the same however it was created or copied, under policies that are set, changed and removed later.

A queue with a type is also compared with RabbitMQ. One without is checked against the rules of docs/policies.md.
"""

from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import count

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.outcomes import FAILED, PASSED
from tests.interop.amqp_suites.queues import ways
from tests.interop.amqp_suites.queues.examples import BODY_BYTES, DEFAULT_MAX_MESSAGES, generate
from tests.interop.amqp_suites.queues.probing import PUBLISHES, Probe, http, observe
from tests.interop.amqp_suites.sequences.endpoint import Endpoint

_BATCH_MAX = 25  # So many examples share their virtual hosts.
_PAUSES_S = (0.02, 0.3, 2.0)  # An example fails only if it differs with each of them.
_vhosts = (f"v{number}" for number in count())


def run(plan, broker, work_dir, selection):
    print(f"SEED={plan.seed}", flush=True)
    ways.command(Endpoint(broker, "/"), "settings", "set", f"queues.max_messages={DEFAULT_MAX_MESSAGES}")
    size, names, outcomes = min(_BATCH_MAX, max(1, plan.count // len(ways.WAYS))), list(plan.names()), {}
    with brokers.rabbitmq(work_dir / "reference", management=True) as reference:
        for batch, start in enumerate(range(0, len(names), size)):
            turn, index = divmod(batch, len(ways.WAYS))
            (way, has_type), copy = ways.WAYS[index], ways.COPIES[(turn + index) % len(ways.COPIES)]
            chosen = (each for each in names[start : start + size] if selection.includes(each[1]))
            examples = {name: generate(plan.seed, number, has_type=has_type) for number, name in chosen}
            outcomes |= dict.fromkeys(examples, PASSED)
            for pause_s in _PAUSES_S:
                problems = _compare(broker, reference, [*examples.values()], way, copy, pause_s) if examples else {}
                examples = {name: each for name, each in examples.items() if each.name in problems}
            for name, each in examples.items():
                outcomes[name] = FAILED
                print(f"--- {name}: {each.arguments or each.options}", problems[each.name], sep="\n", flush=True)
    return outcomes


def _compare(broker, reference, examples, way, copy, pause_s):
    """Return a problem of each example that has one, by the name of its queue."""
    has_type, problems = bool(examples[0].arguments), {}
    base = ways.amqp if has_type else ways.grpc
    hosts = {each.__name__: broker for each in (base, way, copy)} | ({"RabbitMQ": reference} if has_type else {})
    sites = {label: Endpoint(host, next(_vhosts)) for label, host in hosts.items()}
    with ExitStack() as stack:
        for site in sites.values():
            http(site, "PUT", "vhosts", body={})
            stack.callback(http, site, "DELETE", "vhosts")
        for create in (base, way):
            create(sites[create.__name__], examples)
        copy(sites[way.__name__], sites[copy.__name__])
        for label in (base.__name__, way.__name__, copy.__name__):
            listed = {each["name"]: each["arguments"] for each in http(sites[label], "GET", "queues")}
            for each in (each for each in examples if listed[each.name] != each.arguments and has_type):
                problems[each.name] = f"{label} reads back {listed[each.name]}"
        probes = {label: stack.enter_context(closing(Probe(site, examples))) for label, site in sites.items()}
        for phase in range(len(examples[0].policies)):
            observe(probes.values(), phase, pause_s)
            for each in examples:
                seen = {label: probe.seen[each.name] for label, probe in probes.items()}
                if not _is_right(each, each.policies[phase], *seen.values()):
                    lines = (f"{label}: {behaviour}" for label, behaviour in seen.items())
                    problems.setdefault(each.name, "\n".join((f"phase {phase}: {each.policies[phase]}", *lines)))
    return problems


def _is_right(example, policies, base, other, copied, rabbitmq=None):
    if not base == other == copied:
        return False
    if rabbitmq is None:
        return _drops_only_as_told(example.options, policies, base)
    return base == rabbitmq or (
        example.arguments["x-queue-type"] == "quorum"
        and _differs_as_documented(example.arguments, policies, base, rabbitmq)
    )


def _of_quorum_queues(policies):
    matching = (each["definition"] for each in policies if each and each["apply-to"] != "classic_queues")
    return [each for each in matching if "queue-mode" not in each]


def _drops_only_as_told(options, policies, seen):
    if seen.kept == seen.confirmed:
        return True
    definitions = _of_quorum_queues(policies)
    overflow = options.get("overflow") or next((each["overflow"] for each in definitions if "overflow" in each), "")
    lengths = [options.get("max_messages"), *(each.get("max-length") for each in definitions)]
    sizes = [options.get("max_bytes"), *(each.get("max-length-bytes") for each in definitions)]
    stated = [*filter(None, lengths), *(each // BODY_BYTES for each in sizes if each)]
    room = [min(stated, default=PUBLISHES)]
    if "overflow" in options and not any(lengths + sizes[1:]):  # No policy is why it drops at the default.
        room.append(DEFAULT_MAX_MESSAGES)
    return overflow in ("drop_oldest", "drop-head") and len(seen.kept) in room


def _differs_as_documented(arguments, policies, ours, theirs):
    """These are the two differences of quorum queues in docs/amqp-differences.md. In both, we lose nothing."""
    if ours.kept != ours.confirmed:
        return False
    is_told_to_drop = any(each.get("overflow") == "drop-head" for each in _of_quorum_queues(policies))
    if arguments.get("x-overflow") == "reject-publish" and is_told_to_drop:
        letters = [each for each in theirs.dead_letters if each[1] != "maxlen"]
        first = theirs.confirmed[: len(theirs.kept)]
        return ours == replace(theirs, confirmed=first, kept=first, dead_letters=letters)
    return ours == replace(theirs, confirmed=theirs.confirmed[:-1], kept=theirs.kept[:-1])
