"""Random valid definitions of queues, with the values at which their rules change."""

from contextlib import suppress

from msgspec import structs

from sybline import limits
from sybline.queue_options import DEFAULTS, InvalidOption, QueueOptions
from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.declared.queue_definition import derive_options_without_policy
from sybline.state_machine.declared.queue_requests import QueueRequest

KEYS = {
    "max-length": (0, 3, 1_000_000, 2**60),
    "max-length-bytes": (0, 40),
    "overflow": ("", "drop-head", "reject-publish"),
    "message-ttl": (0, 5_000),
    "expires": (1, 60_000),
    "delivery-limit": (-1, 0, 3),
    "dead-letter-exchange": ("", "x", "sybline", "amq.default"),
    "dead-letter-routing-key": ("", "k1"),
    "dead-letter-strategy": ("at-most-once", "at-least-once"),
    "queue-mode": ("lazy",),
}
OPTIONS = {
    "max_messages": (0, 3, 100_000, limits.QUEUE_NUMBER_MAX),
    "max_bytes": (0, 40),
    "max_attempts": (0, 4),
    "overflow": ("reject", "skip", "drop_oldest"),
    "limits_exclude_unacked": (False, True),
    "message_ttl_ms": (0, 5_000),
    "retry_delay_ms": (10, 7_200_000),
    "dead_letter_exchange": ("", "y"),
    "dead_letter_routing_key": ("", "k2"),
    "drop_unroutable_dead_letters": (False, True),
    "auto_delete": (False, True),
}


def pick(rng, values, share):
    return {name: rng.choice(choices) for name, choices in values.items() if rng.random() < share}


def random_keys(rng):
    """Return the definition of a policy, which may be invalid."""
    return pick(rng, KEYS, 0.3)


def random_definition(rng):
    while True:
        kind = rng.choice(("", "classic", "quorum"))
        arguments = {f"x-{key}": value for key, value in random_keys(rng).items() if kind}
        with suppress(InvalidOption):
            options = QueueOptions.read(pick(rng, OPTIONS, 0.15))
            request = QueueRequest(type=kind, arguments=arguments, options=options, dead_letters=rng.random() < 0.2)
            return request.to_definition(DEFAULTS)


def declaration_of(caller, name, definition, key=""):
    config, features = derive_options_without_policy(definition)
    return DeclareQueue(caller, name, key or name, features=features, definition=definition, **structs.asdict(config))


def stream_declaration(caller, name, key="", **options):
    return declaration_of(
        caller, name, QueueRequest(type="stream", options=QueueOptions(**options)).to_definition(DEFAULTS), key
    )
