"""Reads a definitions file: checks its keys and types, and reads the password files that it names.

The schema decides the type of an unquoted YAML scalar: `no` and `010` stay strings where a name is expected.
"""

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from sybline import limits
from sybline.conventions.exchange_kinds import HASH_PROPERTIES, KINDS
from sybline.definitions.model import (
    EXPRESSIONS,
    GROUPS,
    HASH_KEYS,
    LIMIT_NAMES,
    SECTIONS,
    SIDES,
    VHOST_SECTIONS,
    Definition,
    Definitions,
    InvalidDefinitions,
    build_policy_entry,
    queue_request_from_entry,
)
from sybline.definitions.spellings import EXPORTED, NO_LIMIT, SETTINGS_PREFIX, merge_limits
from sybline.documents.document import Document, DocumentError, KeyPath, quote_key, redact_value_in_key
from sybline.documents.yaml_reader import Unquoted, read_json_or_yaml
from sybline.queue_options import (
    BY_NAME,
    FEATURE_FIELDS,
    GROUP_EXCEPTION_OPTIONS,
    LIMITS,
    Duration,
    Flag,
    InvalidOption,
    Number,
    QueueField,
    QueueOptions,
    RateLimit,
    expand_rate_limit_text,
)
from sybline.queue_options.flow_keys import FLOW_KEYS
from sybline.queue_options.rates import parse_rate
from sybline.queue_options.setting_names import documented_setting_name, stored_setting_name
from sybline.state_machine.declared.arguments import DEFAULT_TYPES, QUEUE_TYPES
from sybline.state_machine.declared.policy_keys import APPLY_TO, CONSUMER_TIMEOUT, LIMIT_KEYS
from sybline.util.byte_sizes import to_bytes
from sybline.util.choices import to_choice
from sybline.util.durations import parse_duration_ms
from sybline.util.text import escape_controls, trim

FILE_BYTES_MAX: Final = 16 * limits.MIB
FILE_VALUES_MAX: Final = 600_000  # enough for as many queues, bindings and users as a cluster may have
_SHOWN_NAME_CHARACTERS_MAX: Final = 60
_INTEGER: Final = re.compile(r"[-+]?(?:(?P<decimal>[0-9][0-9_]{0,30})|0x[0-9a-fA-F][0-9a-fA-F_]{0,30})")
_JSON_LITERAL: Final = re.compile(r"true|false|-?(?:0|[1-9][0-9]{0,30})(?:\.[0-9]{1,30}(?:e[-+][0-9]{1,2})?)?")
_RABBITMQ_KEYS: Final = frozenset({"rabbit_version", "rabbitmq_version"})
_NUMBER_KEYS: Final = frozenset({*LIMIT_KEYS, *FLOW_KEYS, CONSUMER_TIMEOUT, "max-priority"})
_PRIORITY_MAX: Final = (1 << 31) - 1
_BOOLEANS: Final = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}

ReadFile = Callable[[str], bytes]  # returns the content of a password file, or raises InvalidDefinitions


class RabbitExportError(InvalidDefinitions):
    """The file is a RabbitMQ export, not a Sybline definitions file. `sybline.definitions.rabbitmq` reads those."""


def read_bytes(path: Path) -> bytes:
    """Return a file's content, truncated just above the size limit so that `parse_text` can reject it.

    Raises:
        InvalidDefinitions: it cannot be read.
    """
    try:
        with path.open("rb") as file:
            return file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise InvalidDefinitions(f"{path}: {error.strerror}") from error


def check_size(where: str, raw: bytes) -> None:
    """Raise InvalidDefinitions if a file is too large."""
    if len(raw) > FILE_BYTES_MAX:
        raise InvalidDefinitions(f"{where}: larger than {FILE_BYTES_MAX} bytes")


def parse_definitions(path: Path, raw: bytes) -> Definitions:
    """Parse `raw`, the content of the definitions file at `path`, and read the password files that it names.

    Raises:
        InvalidDefinitions: the file is invalid. The text names the line.
    """
    return parse_text(str(path), raw, lambda name: read_password_file(path.parent / name))


def parse_text(where: str, raw: bytes, read_file: ReadFile) -> Definitions:
    """Return the definitions in a JSON or YAML text. An empty text has no sections.

    Raises:
        InvalidDefinitions: the text is invalid. The message begins with `where`.
    """
    check_size(where, raw)
    try:
        document = read_json_or_yaml(raw, where, values_max=FILE_VALUES_MAX)
    except DocumentError as error:
        raise InvalidDefinitions(error.describe(where)) from error
    return read_document(where, document, read_file)


def read_document(where: str, document: Document, read_file: ReadFile) -> Definitions:
    """Like `parse_text`, for a text that is parsed already."""
    root = document.value
    if isinstance(root, dict) and (_RABBITMQ_KEYS & root.keys() or isinstance(root.get("vhosts"), list)):
        raise RabbitExportError(
            f"{where}: is a RabbitMQ export; use `sybline definitions import`, with --dry-run to see the changes first"
        )
    sections = _Entry(where, document, (), root).as_fields(SECTIONS)
    contents = _read_vhost_contents(sections)
    roles = {name: dict(role.as_entries()) for name, role in _section_entries(sections, "roles")}
    expressions = {name: role.pop("expressions") for name, role in roles.items() if "expressions" in role}
    return replace(
        contents,
        roles={
            name: {action: _read_fields(right, _VERDICTS) for action, right in role.items()}
            for name, role in roles.items()
        },
        expressions={name: _read_permission_regexes(entry, EXPRESSIONS) for name, entry in expressions.items()},
        users={name: _read_user(user, read_file) for name, user in _section_entries(sections, "users")},
        settings=_read_settings(sections["settings"]) if "settings" in sections else {},
        vhosts={name: _read_vhost(vhost) for name, vhost in _section_entries(sections, "vhosts")},
    )


def read_queue_entry(where: str, entry: Definition) -> Definition:
    """Parse one queue entry in the format of a definitions file, or raise InvalidDefinitions."""
    return _read_queue(_Entry(where, Document(entry, lambda _: None), (), entry))


def read_password(path: Path, user: str, file: str) -> str:
    """Return the password in the file that the definitions file `path` names for a user.

    Raises:
        InvalidDefinitions: the password file is empty, unreadable or not UTF-8.
    """
    try:
        return decode_password(file, read_password_file(path.parent / file))
    except InvalidDefinitions as error:
        raise InvalidDefinitions(f"{path}: users: {user}: {error}") from error


def read_password_file(path: Path) -> bytes:
    """Return the content of a password file.

    Raises:
        InvalidDefinitions: it cannot be read.
    """
    from sybline.tls.files import TlsFileError, read_file

    try:
        return read_file(path)
    except TlsFileError as error:
        raise InvalidDefinitions(str(error)) from error


@dataclass(frozen=True, slots=True, repr=False)
class _Entry:
    """A value and its location in a document. The `as_…` methods convert the value, or raise InvalidDefinitions."""

    where: str
    document: Document
    path: KeyPath
    value: Any

    def error(self, reason: str, *, at: str | None = None) -> InvalidDefinitions:
        """Return an error that names the line of this entry, or that of its key `at`."""
        line = self.document.find_line(self.path if at is None else (*self.path, at))
        place = self.where if line is None else f"{self.where} line {line}"
        names = (key[:_SHOWN_NAME_CHARACTERS_MAX] for key in self.path if isinstance(key, str))
        return InvalidDefinitions(escape_controls(": ".join((place, *names, reason))))

    def _child(self, key: str | int) -> "_Entry":
        return _Entry(self.where, self.document, (*self.path, key), self.value[key])

    def wrong_type(self, expected: str) -> InvalidDefinitions:
        """Return a type error that quotes the value. Do not use it for secrets."""
        if isinstance(self.value, dict | list):
            return self.error(f"must be {expected}")
        shown = quote_key(str(self.value)) if isinstance(self.value, str) else str(self.value).lower()[:20]
        return self.error(f"{shown} is not {expected}")

    def as_entries(self) -> Iterator[tuple[str, "_Entry"]]:
        if not isinstance(self.value, dict | None):
            raise self.error("must be a mapping")
        return ((key, self._child(key)) for key in self.value or ())

    def as_fields(self, known: Collection[str]) -> dict[str, "_Entry"]:
        """Return the non-null entries of a mapping, and reject keys that are not in `known`."""
        for key, _ in self.as_entries():
            if key not in known:
                shown = quote_key(redact_value_in_key(key))
                raise self.error(f"{shown} is unknown; known are {', '.join(known)}", at=key)
        return {key: entry for key, entry in self.as_entries() if entry.value is not None}

    def as_text(self) -> str:
        if not isinstance(self.value, str):
            raise self.error("must be text" + ("" if isinstance(self.value, dict | list) else "; put it in quotes"))
        return str(self.value)

    def as_list(self, example: str) -> Iterator["_Entry"]:
        if not isinstance(self.value, list):
            raise self.error(f"must be a list, such as {example}")
        return map(self._child, range(len(self.value)))

    def as_names(self) -> list[str]:
        return [entry.as_text() for entry in self.as_list("[a, b]")]

    def as_boolean(self) -> bool:
        value = _BOOLEANS.get(self.value.lower()) if isinstance(self.value, Unquoted) else self.value
        if not isinstance(value, bool):
            raise self.wrong_type("true or false")
        return value

    def as_choice(self, choices: Collection[str]) -> str:
        if (choice := to_choice(self.as_text(), tuple(choices))) not in choices:
            raise self.wrong_type(f"one of {', '.join(choices)}")
        return str(choice)

    def as_table(self) -> dict[str, Any]:
        """Return a free-form mapping. Scalars are strings, unless they are valid JSON numbers or booleans."""
        return {key: entry._as_json() for key, entry in self.as_entries()}

    def as_arguments(self) -> dict[str, Any]:
        """Like `as_table`, for queue arguments or a policy definition. Numeric options are parsed as integers."""
        table = self.as_table()
        for key, value in table.items():
            if key.removeprefix("x-") in _NUMBER_KEYS and (number := _parse_integer(value)) is not None:
                table[key] = number
        return table

    def _as_json(self) -> Any:
        if isinstance(self.value, dict):
            return self.as_table()
        if isinstance(self.value, list):
            return [entry._as_json() for entry in self.as_list("[a, b]")]
        if isinstance(self.value, Unquoted) and _JSON_LITERAL.fullmatch(self.value):
            return json.loads(self.value)
        return str(self.value) if isinstance(self.value, str) else self.value

    def as_number(self, least: int, most: int, *, is_size: bool = False) -> int:
        number = _parse_integer(to_bytes(self.value) if is_size else self.value)
        if number is None:
            raise self.wrong_type("a whole number" + ", or a size such as 10GiB" * is_size)
        if not least <= number <= most:
            raise self.error(f"{str(number)[:30]} is not allowed; allowed: {least} to {most}")
        return number


def _parse_integer(value: object) -> int | None:
    """Parse a quoted or unquoted integer, or return None. Leading zeros do not make it octal."""
    if isinstance(value, str) and (found := _INTEGER.fullmatch(value)):
        return int(value.replace("_", ""), 10 if found["decimal"] else 16)
    return value if type(value) is int else None


def _read_option(field: QueueField, entry: _Entry) -> Any:
    value: Any
    if isinstance(field, Duration) and isinstance(entry.value, str) and _parse_integer(entry.value) is None:
        if (value := parse_duration_ms(entry.value, is_age=field.is_age)) is None:
            raise entry.wrong_type("a whole number of milliseconds, or a duration such as 30s")
    elif field.name in LIMIT_NAMES.values() and entry.value == NO_LIMIT:
        return limits.QUEUE_NUMBER_MAX if field.name == "max_messages" else 0
    elif field.name == "max_messages" and _parse_integer(entry.value) == 0:
        return 0  # It is valid only in a combination, which `_read_queue` checks.
    elif isinstance(field, RateLimit) and isinstance(entry.value, str) and not entry.value.isdigit():
        if parse_rate(value := str(entry.value)):
            return value  # `_read_queue` splits it.
    elif isinstance(field, Number):
        value = entry.as_number(0 if field.zero else field.minimum, field.maximum, is_size=field.is_size)
    else:
        value = entry.as_boolean() if isinstance(field, Flag) else field.normalize(entry.as_text())
    if not field.allows(value):
        raise entry.error(f"{quote_key(str(value))} is not allowed; allowed: {field.allowed}")
    return value


def _read_group(name: str, entry: _Entry) -> Definition:
    if not 0 < len(name.encode(errors="replace")) <= limits.GROUP_BYTES_MAX:
        raise entry.error(f"the name of a group must have 1 to {limits.GROUP_BYTES_MAX} bytes")
    schema = {option: partial(_read_option, BY_NAME[option]) for option in GROUP_EXCEPTION_OPTIONS}
    try:
        return expand_rate_limit_text(_read_fields(entry, schema))
    except InvalidOption as error:
        raise entry.error(str(error), at=error.option) from error


_Schema = Mapping[str, Callable[[_Entry], Any]]
_QUEUE: Final[_Schema] = {
    "routing_keys": _Entry.as_names,
    **{spelling: partial(_read_option, each) for each in LIMITS for spelling in (each.name, each.key)},
    **{each.name: partial(_read_option, each) for each in FEATURE_FIELDS},
    EXPORTED: _Entry.as_text,
    "type": lambda entry: entry.as_choice(QUEUE_TYPES),
    "durable": _Entry.as_boolean,
    "arguments": _Entry.as_arguments,
    "defaults": lambda entry: _read_fields(entry, {each.name: partial(_read_option, each) for each in LIMITS}),
    "dead_letters": _Entry.as_boolean,
    GROUPS: lambda entry: {name: _read_group(name, each) for name, each in entry.as_entries()},
    "producers": _Entry.as_names,
    "consumers": _Entry.as_names,
}
_ACCESS: Final[_Schema] = {
    "roles": _Entry.as_names,
    "permissions": lambda entry: _read_permission_regexes(entry, EXPRESSIONS),
    "topic_permissions": lambda entry: {
        exchange: _read_permission_regexes(each, ("write", "read")) for exchange, each in entry.as_entries()
    },
}
_USER: Final[_Schema] = {
    **_ACCESS,
    "tags": _Entry.as_names,
    "inactive_tags": _Entry.as_names,
    "identities": lambda entry: {issuer: each.as_names() for issuer, each in entry.as_entries()},
    "password_file": _Entry.as_text,
    "password_hash": _Entry.as_text,
    "disabled": _Entry.as_boolean,
}
_EXCHANGE: Final[_Schema] = {
    "kind": lambda entry: to_choice(entry.as_text(), KINDS),
    "alternate": _Entry.as_text,
    "internal": _Entry.as_boolean,
    "durable": _Entry.as_boolean,
    "auto_delete": _Entry.as_boolean,
    "delayed": _Entry.as_boolean,
    "arguments": _Entry.as_table,
    "hash_header": _Entry.as_text,
    "hash_property": lambda entry: entry.as_choice(HASH_PROPERTIES),
}
_BINDING: Final[_Schema] = {
    **dict.fromkeys(("routing_key", "queue", "exchange"), _Entry.as_text),
    "arguments": _Entry.as_table,
}
_POLICY: Final[_Schema] = {
    "pattern": _Entry.as_text,
    "apply_to": lambda entry: entry.as_choice(APPLY_TO),
    "priority": lambda entry: entry.as_number(-_PRIORITY_MAX - 1, _PRIORITY_MAX),
    "definition": _Entry.as_arguments,
}
_VHOST_LIMITS: Final[_Schema] = {
    **dict.fromkeys(("max_connections", "max_queues"), lambda entry: entry.as_number(0, limits.QUEUE_NUMBER_MAX)),
    "max_bytes": lambda entry: entry.as_number(0, limits.QUEUE_BYTES_MAX, is_size=True),
    "max_share": lambda entry: entry.as_number(1, 100),
}
_VHOST: Final[_Schema] = {
    "description": _Entry.as_text,
    "tags": _Entry.as_names,
    "default_queue_type": lambda entry: entry.as_choice(DEFAULT_TYPES),
    "limits": lambda entry: _read_fields(entry, _VHOST_LIMITS),
}
_VERDICTS: Final[_Schema] = {"allow": _Entry.as_names, "deny": _Entry.as_names}


def _read_fields(entry: _Entry, schema: _Schema) -> Definition:
    return {key: schema[key](field) for key, field in entry.as_fields(schema).items()}


def _section_entries(sections: Mapping[str, _Entry], section: str) -> Iterator[tuple[str, _Entry]]:
    return sections[section].as_entries() if section in sections else iter(())


def _read_vhost_contents(sections: Mapping[str, _Entry]) -> Definitions:
    """Read the sections that the top level and an entry of `vhosts` have in common."""
    return Definitions(
        queues={name: _read_queue(queue) for name, queue in _section_entries(sections, "queues")},
        exchanges={name: _read_exchange(exchange) for name, exchange in _section_entries(sections, "exchanges")},
        policies={name: _read_policy(policy) for name, policy in _section_entries(sections, "policies")},
        operator_policies={
            name: _read_policy(policy) for name, policy in _section_entries(sections, "operator_policies")
        },
        roles={},
        users={},
        settings={},
        sections=frozenset(sections).intersection(SECTIONS),
    )


def _read_vhost(entry: _Entry) -> Definitions:
    fields = entry.as_fields((*_VHOST, *VHOST_SECTIONS))
    return replace(
        _read_vhost_contents(fields),
        users={name: _read_fields(user, _ACCESS) for name, user in _section_entries(fields, "users")},
        options={key: value for key, read in _VHOST.items() if key in fields and (value := read(fields[key]))},
    )


def _read_policy(entry: _Entry) -> Definition:
    policy = _read_fields(entry, _POLICY)
    for key in (key for key in ("pattern", "definition") if key not in policy):
        raise entry.error(f"{key} is missing")
    return build_policy_entry(**policy)


def _read_permission_regexes(entry: _Entry, keys: Collection[str]) -> Definition:
    expressions = _read_fields(entry, dict.fromkeys(keys, _Entry.as_text))
    return {key: expressions.get(key, "") for key in keys}


def _merge_limits(entry: _Entry, values: Definition, prefix: str = "") -> Definition:
    try:
        return merge_limits(values, prefix)
    except InvalidOption as error:
        raise entry.error(str(error), at=error.option) from error


def _read_queue(entry: _Entry) -> Definition:
    blank: Definition = {key: [] for key, _ in entry.as_entries() if key in SIDES}  # so that it gets a warning
    queue = blank | _merge_limits(entry, _read_fields(entry, _QUEUE))
    for name in filter(queue.get, ("exclusive",) if "type" in queue else ("exclusive", "auto_delete")):
        raise entry.error(
            f"a queue with {name} is deleted with its consumers, so only a consumer can declare it", at=name
        )
    try:
        queue = expand_rate_limit_text(queue)
        queue_request_from_entry(queue).to_definition(QueueOptions())
    except InvalidOption as error:
        raise entry.error(str(error), at=error.option if error.option in queue else None) from error
    return queue


def _read_exchange(entry: _Entry) -> Definition:
    exchange = _read_fields(entry, {**_EXCHANGE, "bindings": _read_bindings})
    if exchange.get("kind") not in KINDS:
        raise entry.error(f"kind must be one of {', '.join(KINDS)}", at="kind" if "kind" in exchange else None)
    hashed = [key for key in HASH_KEYS if key in exchange]
    if len(hashed) > (exchange["kind"] == "consistent_hash"):
        raise entry.error(
            f"only a consistent_hash exchange can have {' or '.join(HASH_KEYS)}, and not both", at=hashed[-1]
        )
    return exchange


def _read_bindings(entry: _Entry) -> list[Definition]:
    bindings = []
    for each in entry.as_list("[{routing_key: a, queue: b}]"):
        binding = _read_fields(each, _BINDING)
        if "routing_key" in (each.value or ()) and "routing_key" not in binding:
            raise each.error("routing_key is blank; put a pattern that begins with # in quotes", at="routing_key")
        if ("queue" in binding) == ("exchange" in binding):
            raise each.error("a binding needs exactly one of queue and exchange")
        bindings.append(binding)
    return bindings


def _read_user(entry: _Entry, read_file: ReadFile) -> Definition:
    user = _read_fields(entry, _USER)
    file = user.get("password_file")
    if not file:
        return user
    if user.get("password_hash"):
        raise entry.error("password_file and password_hash are mutually exclusive")
    if "\0" in file:
        raise entry.error("password_file must not contain a NUL character")
    try:
        return {**user, "password": decode_password(file, read_file(file))}
    except InvalidDefinitions as error:
        raise entry.error(str(error)) from error


def decode_password(file: str, raw: bytes) -> str:
    """Return the password in the content of a password file, or raise InvalidDefinitions."""
    try:
        password = trim(raw.decode())
    except UnicodeDecodeError:
        raise InvalidDefinitions(f"{file}: not UTF-8 text") from None  # the cause holds the password
    if not password:
        raise InvalidDefinitions(f"{file}: the password file is empty")
    return password


def _read_settings(section: _Entry) -> dict[str, str]:
    """Return settings with their values as the cluster stores them. A null value becomes an empty string."""
    from sybline.config.common import COMMON_KEYS, check_value
    from sybline.service.context import InvalidSetting

    record = SETTINGS_PREFIX + EXPORTED
    section.as_fields(sorted({record, *COMMON_KEYS, *map(documented_setting_name, COMMON_KEYS)}))
    settings = {}
    for name, entry in section.as_entries():
        if isinstance(entry.value, dict | list):
            raise entry.error("must be a single value")
        number = _parse_integer(entry.value)
        text = "" if entry.value is None else str(entry.value if number is None else number)
        try:
            settings[name] = text if name == record else check_value(stored_setting_name(name), text)
        except InvalidSetting as error:
            raise section.error(str(error), at=name) from error
    return _merge_limits(section, settings, SETTINGS_PREFIX)
