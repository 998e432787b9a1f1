"""Plans single calls after each of which no message is lost that the old and the new configuration keep (ADR-0038).

Bindings are added first and removed last. The options, alternates and policies change in between. No I/O.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from sybline import limits
from sybline.definitions.exchanges import DefinedBinding
from sybline.definitions.model import TEMPORARY, Change, Definitions, InvalidDefinitions
from sybline.definitions.steps.overrides import Overrides
from sybline.definitions.steps.routes import Routes
from sybline.definitions.steps.search import Search
from sybline.definitions.steps.vhost_model import Key, Step, VhostModel


async def plan_steps(
    current: Definitions, changes: Sequence[Change], others: Sequence[Change] = (), *, mark: str = TEMPORARY
) -> list[Change]:
    """Return `changes` in a safe order, with the temporary changes that this needs. Those have no `parts`.

    Args:
        current: The contents of the virtual host.
        changes: What a batch would take.
        others: The creations that precede them, and the removals that follow them.
        mark: Identifies the temporary objects, so that `plan_cleanup` finds them after an interruption.

    Raises:
        InvalidDefinitions: a change is invalid, or no safe order was found.
    """
    model = VhostModel()
    steps = await model.load(current, changes, others)
    routes = Routes(model)
    await routes.load(current, [*others, *changes])
    for_added, for_removed = await routes.plan_temporary_bindings(mark)

    def select(*methods: str) -> Iterator[Change]:
        return (each for method in methods for each in changes if each.method == method)

    return [
        *_as_temporary(each.bind() for each in for_added),
        *select("Queues.SetQueueAccess", "Queues.BindQueue", "Exchanges.Bind"),
        *_as_temporary(each.bind() for each in for_removed),
        *await _order_steps(model, steps, routes.rerouted, mark),
        *sorted(select("Exchanges.Unbind"), key=lambda each: DefinedBinding.of(each.request).is_temporary(mark)),
        *_as_temporary(each.unbind() for each in (*for_added, *for_removed)),
    ]


async def _order_steps(model: VhostModel, steps: list[Step], rerouted: set[Key], mark: str) -> list[Change]:
    """Search for an order, and override the nodes that are in the way until there is one."""
    old_values = model.values
    stuck: Sequence[Step] = steps
    for scope in (None, rerouted):  # The second needs fewer overrides, whose patterns have room for only so many names.
        overridden: set[Key] = set()
        while True:
            model.values = dict(old_values)
            overrides, search = Overrides(model, mark), Search(model, scope)
            stages = await overrides.plan_stages(overridden, steps)
            if overrides.pattern_weight > max(0, limits.POLICY_PATTERNS_WEIGHT_MAX - model.pattern_weight):
                break
            if not (left := await search.run(stages)):
                return [*_as_temporary(overrides.setup), *search.calls, *_as_temporary(overrides.cleanup)]
            stuck = stuck if overridden else left
            if search.obstacles <= overridden:
                break
            overridden |= search.obstacles
    raise InvalidDefinitions(
        f"{' and '.join(each.change.action for each in stuck[:2])}: no order of the changes was found that keeps all "
        "messages, and they cannot take effect together, because they exceed one batch; apply them in smaller parts"
    )


def _as_temporary(changes: Iterable[Change]) -> Iterator[Change]:
    return (replace(each, parts=0) for each in changes)
