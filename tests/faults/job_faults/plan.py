"""What a seed stands for. Consecutive seeds take the applications, the pools and the faults in turn."""

import random
from dataclasses import dataclass, replace

# A seed has one fault that takes clients long to notice, and two others.
LONG = ("hang", "partition", "lost-majority", "silent-path", "backend-hang")
SHORT = ("crash", "broken-connections", "alarm", "slow-start", "crash-of-all", "stops", "proxy-restart")
OUTAGES = ("lost-majority", "alarm", "crash-of-all", "proxy-restart", "backend-hang")
ENDING_LEASES = ("lost-majority",)  # A member ends all its leases after a long time without a majority.
POOLS = {"celery": ("threads", "solo", "eventlet", "prefork", "gevent"), "dramatiq": ("threads", "gevent")}
_APPLICATIONS = (("celery", "redis"), ("celery", "django"), ("dramatiq", "redis"), ("celery", "sqlalchemy"))
# No seed stands for these, so that each keeps its meaning. They have their results in the cluster. By name: the pools.
ON_REQUEST = {"django": ("prefork", "threads"), "taskiq": ("asyncio", "asyncio")}
_LAYERS = ("", "celery-5.6")


@dataclass(frozen=True)
class Plan:
    seed: int
    framework: str
    backend: str
    layer: str  # An older Celery, as the comparison installs it.
    has_one_address: bool
    faults: tuple[str, ...]
    pools: tuple[str, ...]  # Of its two workers.

    def __str__(self) -> str:
        addresses = "one address" if self.has_one_address else "all members listed"
        workers = f"{self.layer or self.framework} on {' and '.join(self.pools)}"
        return f"seed {self.seed}: {workers}, results in {self.backend}, {addresses}"


def with_results_in_cluster(plan: Plan) -> Plan:
    """Return a plan without another backend. The cluster then fails in its place, and the application also cancels."""
    faults = tuple("lost-majority" if each == "backend-hang" else each for each in plan.faults)
    return replace(plan, backend="sybline", faults=faults)


def plan_of(seed: int, framework: str = "") -> Plan:
    if framework:
        plan = with_results_in_cluster(plan_of(seed))
        return replace(plan, framework=framework, layer="", pools=ON_REQUEST[framework])
    rng = random.Random(seed)
    turn, index = divmod(seed, len(_APPLICATIONS))
    framework, backend = _APPLICATIONS[index]
    layer = _LAYERS[turn % len(_LAYERS)] if framework == "celery" else ""
    faults = [LONG[(turn + index) % len(LONG)], *(SHORT[(2 * turn + index + each) % len(SHORT)] for each in (0, 1))]
    rng.shuffle(faults)
    pools = tuple(POOLS[framework][(2 * turn + index + each) % len(POOLS[framework])] for each in (0, 1))
    return Plan(seed, framework, backend, layer, rng.random() < 0.4, tuple(faults), pools)
