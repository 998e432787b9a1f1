"""The filter that selects messages for a search, a count, a purge or a redrive, and the fields of a count."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.service.entry_sieve import choose_needle
from sybline.service.errors import TrustedText
from sybline.service.job_states import POSSIBLE_STATES, read_job_state
from sybline.service.message_content import MessageContent
from sybline.service.searching import LooseSearch, classify_error, is_shown_as, name_cause
from sybline.service.validation import invalid
from sybline.state_machine.queues.dead_lettering.deaths import DELIVERY_LIMIT, DISCARDED, EXPIRED, OVERFLOW, RECOVERED
from sybline.state_machine.queues.scanning import ScannedMessage
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.states import LEASED
from sybline.util.error_texts import split_error

REASONS: Final = (DELIVERY_LIMIT, DISCARDED, EXPIRED, OVERFLOW, RECOVERED)
GROUP: Final = "group"
STATE: Final = "state"
ERROR_TYPE: Final = "error_type"
CAUSE: Final = "cause"
_HEADER: Final = "header:"
_STATE_LABELS: Final = {LEASED: "unacked"}  # A count names the states as the manual does.

ReadValue: TypeAlias = Callable[[ScannedMessage, MessageContent], str]


class MessageFilter(NamedTuple):
    """Conditions that a message must all meet. An empty one is no condition."""

    group: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    states: frozenset[str] = frozenset()
    reason: str = ""
    contains: str = ""
    job: str = ""
    job_id: str = ""
    holder: bytes = b""  # The consumer that leases it.
    error: str = ""
    error_type: str = ""
    only_dead_letters: bool = False
    loose: LooseSearch | None = None  # Only for a search, and never for a change.
    cause: str = ""
    job_state: str = ""
    since_ms: int = 0  # Both are Unix times.
    until_ms: int = 0
    lacking: tuple[str, ...] = ()  # The names of counted fields.

    @property
    def needs_content(self) -> bool:
        """Whether the body or the headers of a message decide."""
        texts = (self.contains, self.job, self.job_id, self.error, self.error_type, self.cause, self.job_state)
        return any((self.headers, self.loose, self.lacking, *texts))

    @property
    def possible_states(self) -> frozenset[str]:
        """The states in which a message can match; empty for all."""
        return self.states or frozenset([LEASED] if self.holder else POSSIBLE_STATES.get(self.job_state, ()))

    @property
    def needle(self) -> str:
        """A text that rules out the log entries without it, or ""."""
        return choose_needle([self.job_id, *(self.loose.texts if self.loose else ())])

    def covers(self, at_ms: int) -> bool:
        """Return whether a Unix time meets `since_ms` and `until_ms`."""
        return self.since_ms <= at_ms and not 0 < self.until_ms <= at_ms

    def describe(self) -> dict[str, object]:
        """Return the conditions under their names in the API, for the audit log."""
        conditions = self._asdict() | {
            "headers": dict(self.headers),
            "states": sorted(_STATE_LABELS.get(each, each) for each in self.states),
            "session": self.holder.hex(),
        }
        return {name: value for name, value in conditions.items() if value and name != "holder"}

    def preselect(self, messages: list[ScannedMessage], *, by_group: bool) -> list[ScannedMessage]:
        """Return the messages that the state does not rule out. `by_group` says that they have their groups' hashes."""
        if self.group and by_group:
            wanted = hash_group_name(self.group)
            messages = [each for each in messages if each.group == wanted]
        if self.reason or self.only_dead_letters:
            messages = [
                each
                for each in messages
                if each.dead_letter_info is not None and self.reason in ("", each.dead_letter_info.reason)
            ]
        return messages

    def accepts(self, message: ScannedMessage, content: MessageContent) -> bool:
        """Return whether a preselected message matches."""
        if self.group and content.group != self.group:
            return False
        if (sought := self.job_id or self.job) and not content.may_have_value(sought):
            return False
        if self.headers and any(content.header(name) != value for name, value in self.headers):
            return False
        if self.lacking and any(_find_counted_field(name).read(message, content) for name in self.lacking):
            return False
        if (self.job and content.job() != self.job) or (self.job_id and content.job_id() != self.job_id):
            return False
        if self.job_state and read_job_state(message, content) != self.job_state:
            return False
        if (self.error or self.error_type or self.cause) and not self.accepts_error(content.error(message.error)):
            return False
        if self.loose and not self.loose.accepts(content, content.error(message.error)):
            return False
        return self.is_text_stored(message, content) or content.has_decoded_text(self.contains)

    def accepts_error(self, text: str) -> bool:
        """Return whether an error text matches. No text is searched for in its frames, so that they widen no purge."""
        exception = split_error(text)[0]
        return (
            (self.error in exception or is_shown_as(text, self.error))
            and (not self.error_type or classify_error(exception) == self.error_type)
            and (not self.cause or name_cause(text) == self.cause)
        )

    def is_text_stored(self, message: ScannedMessage, content: MessageContent) -> bool:
        """Return whether the message meets `contains` without decoding its body."""
        text = self.contains
        return (
            not text
            or text in split_error(message.error)[0]
            or text.encode() in bytes(content.body)
            or content.headers.has_string_with(text)
        )


class CountedField(NamedTuple):
    """A field by whose values a count is broken down."""

    name: str
    read: ReadValue
    needs_content: bool = False


def _read_error(message: ScannedMessage, content: MessageContent) -> str:
    return split_error(content.error(message.error))[0]


def _read_error_type(message: ScannedMessage, content: MessageContent) -> str:
    return classify_error(_read_error(message, content))


def _read_header(name: str, _: ScannedMessage, content: MessageContent) -> str:
    return content.header(name) or ""


ERROR_TEXT: Final = CountedField("error", _read_error, needs_content=True)
_FIELDS: Final = {
    each.name: each
    for each in (
        CountedField(GROUP, lambda _, content: content.group),
        CountedField("job", lambda _, content: content.job(), needs_content=True),
        CountedField(STATE, lambda each, _: _STATE_LABELS.get(each.state, each.state)),
        CountedField("reason", lambda each, _: "" if each.dead_letter_info is None else each.dead_letter_info.reason),
        CountedField("source", lambda each, _: "" if each.dead_letter_info is None else each.dead_letter_info.queue),
        ERROR_TEXT,
        CountedField(ERROR_TYPE, _read_error_type, needs_content=True),
        CountedField(CAUSE, lambda each, content: name_cause(content.error(each.error)), needs_content=True),
        CountedField("job_state", read_job_state, needs_content=True),
    )
}


def find_counted_fields(names: Sequence[str]) -> list[CountedField]:
    """Return the fields with these names, or raise CallError."""
    if len(names) > limits.COUNTED_FIELDS_MAX:
        raise invalid("by", "by names {} fields; the limit is {}", len(names), limits.COUNTED_FIELDS_MAX)
    return list(map(_find_counted_field, names))


def _find_counted_field(name: str) -> CountedField:
    if name.startswith(_HEADER):
        check_header_name(header := name.removeprefix(_HEADER), "by")
        return CountedField(name, partial(_read_header, header), needs_content=True)
    if name not in _FIELDS:
        raise invalid(
            "by", "cannot count by {}; the fields are {} and header:NAME", name, TrustedText(", ".join(_FIELDS))
        )
    return _FIELDS[name]


def check_header_name(name: str, field: str) -> None:
    """Raise CallError unless a message could have a header of this name."""
    if not 0 < len(name.encode()) <= limits.HEADER_NAME_BYTES_MAX:
        raise invalid(field, "the name of a header must have 1 to {} bytes", limits.HEADER_NAME_BYTES_MAX)
