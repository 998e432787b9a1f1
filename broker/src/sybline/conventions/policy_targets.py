"""The kinds of objects that a policy can apply to. The command line needs them without the state machine."""

from typing import Final

EXCHANGE: Final = "exchange"  # A kind of object, beside the types of queues.
APPLY_TO: Final = {
    "all": (EXCHANGE, "classic", "quorum", "stream"),
    "queues": ("classic", "quorum", "stream"),
    "classic_queues": ("classic",),
    "quorum_queues": ("quorum",),
    "streams": ("stream",),
    "exchanges": (EXCHANGE,),
}
