"""The input and the output of the planner, as data: the goal from the spec, and the plan."""

from dataclasses import dataclass

from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import Step


@dataclass(frozen=True, slots=True)
class Goal:
    """The desired state, derived from the spec."""

    replicas: int
    template_hash: str
    delete_claims: bool = False  # Delete the claims of members that are scaled down.
    paused: bool = False
    hibernate: bool = False
    awaits_final_backup: bool = False  # Clients are shut out, but the hibernation is not complete.
    spec_refused: str = ""  # Why the spec is invalid; the cluster is then only observed.
    may_restart: bool = True  # The policy, an approval or a window allows a restart.
    may_repair: bool = True  # Pods that cannot run may be replaced regardless.
    affects_scheduling: bool = True  # the new template may change which nodes can run the pods
    restart_why: str = "its template changed"
    template_summary: str = ""  # annotation of the template
    storage_size: str = "10Gi"  # of each disk
    storage_class: str | None = None  # None means the default class, to which no existing disk is moved.
    may_move_disks: bool = True  # No restart is pending, and disks of another class may be replaced now.
    memory_limit: str = ""  # of each member; empty if the spec sets none
    may_share_nodes: bool = False  # the spec asks for no spread over nodes
    recovery: str = ""  # The value of the recover-quorum annotation.


@dataclass(frozen=True, slots=True)
class Plan:
    """The next step, or what the operator waits for. If both are empty, nothing is left to do."""

    step: Step | None = None
    waiting: str = ""
    refusal: Refusal | None = None  # Set if the wait may never end by itself.
    notice: str = ""  # What the user should know although nothing is left to do.

    @property
    def is_done(self) -> bool:
        return self.step is None and not self.waiting
