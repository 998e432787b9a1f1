"""A queue's stored declaration: its current options, and those that it was created with."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from sybline.state_machine.declared import arguments, legacy_options, policy_keys
from sybline.state_machine.declared.queue_definition import (
    TYPES,
    QueueDefinition,
    QueueType,
    derive_options,
    derive_options_without_policy,
)
from sybline.state_machine.declared.stored_options import Options, QueueConfig, QueueFeatures, StoredOptions


@dataclass(frozen=True)
class Declared:
    """A queue's current and original declaration. Redeclaring with the original options stays valid (Q-9)."""

    own: StoredOptions  # The options that the queue has without policies.
    definitions: tuple[QueueDefinition, QueueDefinition] | None = None  # The current one and the original.
    # State versions 1 to 4 store the following instead of definitions.
    declaration: bytes = b""  # Some arguments and flags of a queue that was declared over AMQP.
    first_config: QueueConfig | None = None  # Each of these two is set when its part of `own` first changes.
    first_features: QueueFeatures | None = None

    @classmethod
    def of(cls, definition: QueueDefinition, original: QueueDefinition | None = None) -> "Declared":
        return cls(derive_options_without_policy(definition), (definition, original or definition))

    @cached_property
    def definition(self) -> QueueDefinition:
        return self.definitions[0] if self.definitions else self.upgrade({}).definition

    @property
    def original(self) -> QueueDefinition:
        return self.definitions[1] if self.definitions else self.upgrade({}).original

    @cached_property
    def type(self) -> QueueType:
        return TYPES[self.definition.type if self.definitions else legacy_options.read_queue_type(self.declaration)]

    @property
    def is_stream(self) -> bool:
        """Whether the queue is a stream.

        Unlike `type`, this does not decode `declaration`, which may hold arbitrary bytes before state version 4.
        """
        return self.definitions is not None and self.definition.type == arguments.STREAM

    @property
    def original_options(self) -> StoredOptions:
        """Return the options that the queue had at its creation, without policies."""
        if self.definitions:
            return derive_options_without_policy(self.original)
        return StoredOptions(self.first_config or self.own.config, self.first_features or self.own.features)

    def options_under_policy(self, policy: policy_keys.Definition) -> Options:
        """Return the effective options, given the combined keys of the queue's policies."""
        if self.definitions:
            return derive_options(self.definition, policy)
        return legacy_options.apply_policy(self.own, self.declaration, policy)

    def with_own_options(self, own: StoredOptions) -> "Declared":
        """Return a copy whose options without policies are `own`. Changed values count as explicitly set."""
        if self.definitions:
            return Declared.of(self.definition.with_effective_options(own.by_name()), self.original)
        config = self.first_config if own.config == self.own.config else self.original_options.config
        features = self.first_features if own.features == self.own.features else self.original_options.features
        return Declared(own, None, self.declaration, config, features)

    def upgrade(self, settings: Mapping[str, str]) -> "Declared":
        """Convert a legacy declaration (state versions 1 to 4) to QueueDefinitions, given the cluster settings."""
        return Declared.of(
            legacy_options.infer_definition(self.own, self.declaration, settings),
            legacy_options.infer_definition(self.original_options, self.declaration, settings),
        )
