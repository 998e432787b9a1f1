"""Reads a RabbitMQ definitions export, checks its types, and splits it by virtual host.

An export has the whole broker or one virtual host. In the latter, the entries do not name their virtual host. No error
or omission quotes the value of a parameter, because shovels and federation have passwords in their URIs.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

import msgspec

from sybline.definitions.file import FILE_VALUES_MAX, check_size
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.documents.document import Document, DocumentError
from sybline.documents.json_reader import read_json

_DEFAULT_VHOST: Final = "/"
_VHOSTS_MAX: Final = 20_000  # These two bound the memory of a file that has little else.
_UNKNOWN_FIELDS_MAX: Final = 1_000
_UNKNOWN: Final = "it is unknown; check its spelling"
_TABLES: Final = ("arguments", "definition", "metadata", "limits", "value")
_DESCRIPTIVE_PARAMETERS: Final = ("cluster_name", "cluster_tags", "imported_definition_hash")
# What describes the file or a virtual host, and has no effect on clients.
_DESCRIPTIONS: Final = frozenset(
    {
        "rabbit_version",
        "rabbitmq_version",
        "product_name",
        "product_version",
        "rabbitmq_definition_format",
        "original_cluster_name",
        "original_vhost_name",
        "explanation",
        "description",
    }
)


class _Named(msgspec.Struct, kw_only=True):
    name: str


class _InVhost(msgspec.Struct, kw_only=True):
    vhost: str | None = None


class RabbitQueue(_InVhost, kw_only=True):
    """An entry of `queues`."""

    name: str
    type: str = ""
    durable: bool = True
    auto_delete: bool = False
    arguments: dict[str, Any] = {}
    sybline: dict[str, Any] | None = None  # What Sybline's own export cannot express in RabbitMQ's fields.


class RabbitExchange(_InVhost, kw_only=True):
    """An entry of `exchanges`."""

    name: str
    type: str
    durable: bool = True
    auto_delete: bool = False
    internal: bool = False
    arguments: dict[str, Any] = {}


class RabbitBinding(_InVhost, kw_only=True):
    """An entry of `bindings`."""

    source: str
    destination: str
    destination_type: Literal["queue", "exchange"]
    routing_key: str = ""
    arguments: dict[str, Any] = {}


class RabbitPolicy(_InVhost, kw_only=True):
    """An entry of `policies`, or an operator policy."""

    name: str
    pattern: str
    definition: dict[str, Any]
    priority: int = 0
    apply_to: Literal["all", "exchanges", "queues", "classic_queues", "quorum_queues", "streams"] = msgspec.field(
        default="all", name="apply-to"
    )


class RabbitUser(_Named, kw_only=True):
    """An entry of `users`."""

    tags: list[str] | str = []
    limits: dict[str, Any] = {}
    password: str | None = None  # only in files that people write
    password_hash: str | None = None
    hashing_algorithm: str = ""


class RabbitPermission(_InVhost, kw_only=True):
    """An entry of `permissions`."""

    user: str
    configure: str
    write: str
    read: str


class RabbitTopicPermission(_InVhost, kw_only=True):
    """An entry of `topic_permissions`."""

    user: str
    exchange: str
    write: str
    read: str


class _Parameter(_InVhost, kw_only=True):
    name: str
    component: str = ""  # a global parameter has none
    value: Any = None


class _Metadata(msgspec.Struct, kw_only=True):
    default_queue_type: str = ""
    description: str = ""
    tags: list[str] | str = []


class _Vhost(_Metadata, kw_only=True):
    name: str
    metadata: dict[str, Any] = {}
    limits: dict[str, Any] = {}


@dataclass(frozen=True, slots=True, repr=False)
class RabbitVhost:
    """One virtual host of an export."""

    name: str  # empty if the export names none at all
    description: str = ""
    tags: list[str] = field(default_factory=list)
    default_queue_type: str = ""
    limits: dict[str, Any] = field(default_factory=dict)
    is_listed: bool = False  # It has an entry in `vhosts`, and is not only named by other entries.
    has_delivery_limit: bool = False  # Its quorum queues have the default of RabbitMQ 4.
    queues: list[RabbitQueue] = field(default_factory=list)
    exchanges: list[RabbitExchange] = field(default_factory=list)
    bindings: list[RabbitBinding] = field(default_factory=list)
    policies: list[RabbitPolicy] = field(default_factory=list)
    operator_policies: list[RabbitPolicy] = field(default_factory=list)
    permissions: list[RabbitPermission] = field(default_factory=list)
    topic_permissions: list[RabbitTopicPermission] = field(default_factory=list)
    omissions: list[Omission] = field(default_factory=list)  # its parameters


@dataclass(frozen=True, slots=True, repr=False)
class RabbitExport:
    """The chosen virtual hosts of an export, and all users."""

    where: str
    vhosts: list[RabbitVhost]
    users: list[RabbitUser]
    omissions: list[Omission]  # the rest of the file
    is_selected: bool  # One virtual host was asked for.


def split_tags(tags: list[str] | str) -> list[str]:
    """Return the tags of a user or virtual host as a list. Before RabbitMQ 3.9, they are a comma-separated string."""
    return [*filter(None, map(str.strip, tags.split(",") if isinstance(tags, str) else tags))]


_SCOPED: Final[dict[str, type[_InVhost]]] = {
    "queues": RabbitQueue,
    "exchanges": RabbitExchange,
    "bindings": RabbitBinding,
    "policies": RabbitPolicy,
    "permissions": RabbitPermission,
    "topic_permissions": RabbitTopicPermission,
    "parameters": _Parameter,
}


def read_export(where: str, raw: bytes, vhost: str | None) -> RabbitExport:
    """Return the export with all its virtual hosts, or only with `vhost`.

    Raises:
        InvalidDefinitions: the text is not an export, or has no such virtual host. The message begins with `where`.
    """
    check_size(where, raw)
    try:
        reader = ExportReader(where, read_json(raw, values_max=FILE_VALUES_MAX))
    except DocumentError as error:
        raise InvalidDefinitions(f"{error.describe(where)}; expected a RabbitMQ definitions export in JSON") from error
    deque(reader.read_incrementally(vhost), maxlen=0)
    return reader.export


def _normalise(entry: Any) -> Any:
    """Drop an entry's null fields, and convert Erlang-style lists of [key, value] pairs to dicts."""
    if not isinstance(entry, dict):
        return entry
    return {
        key: dict(value) if key in _TABLES and _is_key_value_list(value) else value
        for key, value in entry.items()
        if value is not None and (key, value) != ("apply-to", "")
    }


def _is_key_value_list(value: object) -> bool:
    return isinstance(value, list) and all(
        isinstance(pair, list) and len(pair) == 2 and isinstance(pair[0], str) for pair in value
    )


class _RecordedOmission(msgspec.Struct):
    """An entry of `sybline_omissions`, where Sybline's RabbitMQ-format export lists what it left out."""

    item: str
    reason: str


class ExportReader:
    """Parses a RabbitMQ export into `self.export`, and records unknown sections and fields as omissions."""

    def __init__(
        self, where: str, document: Document, load: Callable[[str, int, Any], Any] = lambda _s, _n, entry: entry
    ) -> None:
        """`load(section, index, value)` returns each parsed entry, so that a caller can decode entries lazily."""
        self.export = RabbitExport(where, [], [], [], is_selected=False)
        self._where = where
        self._document = document
        self._load = load
        self._root: dict[str, Any] = _normalise(document.value)
        self._vhosts: dict[str, RabbitVhost] = {}
        self._omissions: dict[Omission, None] = {}
        self._read_keys = {*_DESCRIPTIONS, "metadata", "limits"}
        if not isinstance(self._root, dict) or not any(
            isinstance(self._root.get(key), list) for key in (*_SCOPED, "users", "vhosts")
        ):
            raise InvalidDefinitions(
                f"{where}: not a RabbitMQ definitions export, which has lists such as `queues`; create one with "
                "`rabbitmqctl export_definitions`, or use `sybline definitions apply` for a Sybline file"
            )

    def read_incrementally(self, wanted: str | None) -> Iterator[None]:
        """Read all virtual hosts, or only `wanted`. Yield after each entry, so the caller can let other tasks run."""
        scoped: list[tuple[str, int, _InVhost]] = []
        for section, kind in _SCOPED.items():
            for number, entry in enumerate(self._read_section(section, kind)):
                scoped.append((section, number, entry))
                yield
        for user in self._read_section("users", RabbitUser):
            self.export.users.append(user)
            yield
        for vhost in self._read_section("vhosts", _Vhost):
            self._add_vhost(vhost, is_listed=True)
            yield
        if not self._vhosts and all(entry.vhost is None for _, _, entry in scoped):
            name = self._root.get("original_vhost_name") or wanted or ""
            described = {"name": name, **{key: self._root.get(key) for key in ("metadata", "limits")}}
            self._add_vhost(self._convert(described, _Vhost, ("metadata",)))
        unnamed = next(iter(self._vhosts)) if len(self._vhosts) == 1 else _DEFAULT_VHOST
        for section, number, entry in scoped:
            self._add_entry(unnamed if entry.vhost is None else entry.vhost, section, number, entry)
            yield
        for parameter in self._read_section("global_parameters", _Parameter):
            self._omissions |= dict.fromkeys(_omit_global_parameter(parameter))
            yield
        self._select_vhosts_and_collect_omissions(wanted)

    def _select_vhosts_and_collect_omissions(self, wanted: str | None) -> None:
        names = sorted(self._vhosts)
        if wanted is not None and wanted not in names:
            listed = ", ".join(names)
            raise InvalidDefinitions(f"{self._where}: has no virtual host {wanted}; choose one with --vhost: {listed}")
        reason = f"only {wanted} is selected; leave out --vhost to import all"
        omissions = [_omit_vhost(name, reason) for name in names if wanted not in (None, name)]
        warnings = self._read_section("sybline_omissions", _RecordedOmission)
        omissions += (Omission(each.item, each.reason) for each in warnings if not each.item.endswith("for RabbitMQ"))
        omissions += self._omissions
        if wanted is None and self._root.get("vhosts"):
            unlisted = (name for name in names if name != _DEFAULT_VHOST and not self._vhosts[name].is_listed)
            reason = "entries name it, but the section vhosts lacks it; check its spelling"
            omissions += (Omission(f"virtual host {name}", reason, is_partial=True) for name in unlisted)
        omissions += (Omission(f"section {key}", _UNKNOWN) for key in self._root if key not in self._read_keys)
        chosen = [self._vhosts[name] for name in names if wanted in (None, name)]
        self.export = replace(self.export, vhosts=chosen, omissions=omissions, is_selected=wanted is not None)

    def _add_vhost(self, vhost: _Vhost, *, is_listed: bool = False) -> RabbitVhost:
        if len(self._vhosts) >= _VHOSTS_MAX:
            raise self._error(("vhosts",), f"a file may name at most {_VHOSTS_MAX} virtual hosts")
        metadata = self._convert(vhost.metadata, _Metadata, ("vhosts",))
        version = str(self._root.get("rabbitmq_version") or self._root.get("rabbit_version"))
        self._vhosts[vhost.name] = added = RabbitVhost(
            name=vhost.name,
            description=vhost.description or metadata.description,
            tags=split_tags(vhost.tags or metadata.tags),
            default_queue_type=vhost.default_queue_type or metadata.default_queue_type,
            limits=dict(vhost.limits),
            is_listed=is_listed,
            has_delivery_limit=not version.startswith(("2.", "3.")) and self._root.get("product_name") != "Sybline",
        )
        return added

    def _add_entry(self, name: str, section: str, number: int, entry: _InVhost) -> None:
        vhost, entry.vhost = self._vhosts.get(name) or self._add_vhost(_Vhost(name=name)), name
        if not isinstance(entry, _Parameter):
            getattr(vhost, section).append(entry)
        elif entry.component == "operator_policy":
            vhost.operator_policies.append(self._read_operator_policy(entry, number))
        elif entry.component == "vhost-limits":
            vhost.limits.update(entry.value if isinstance(entry.value, dict) else {entry.name: entry.value})
        else:
            vhost.omissions.append(_omit_parameter(entry))

    def _read_section[Entry: msgspec.Struct](self, section: str, kind: type[Entry]) -> Iterator[Entry]:
        self._read_keys.add(section)
        entries, unknown = self._root.get(section, []), dict[str, None]()
        if not isinstance(entries, list):
            raise self._error((section,), "must be a list")
        for number, value in enumerate(entries):
            entry = self._load(section, number, value)
            yield self._convert(entry, kind, (section, number))
            if len(unknown) < _UNKNOWN_FIELDS_MAX:
                unknown |= dict.fromkeys(key for key in entry if key not in kind.__struct_encode_fields__)
        self._omissions |= dict.fromkeys(Omission(f"field {key} in {section}", _UNKNOWN) for key in unknown)

    def _convert[Entry: msgspec.Struct](self, entry: Any, kind: type[Entry], path: tuple[str | int, ...]) -> Entry:
        try:
            return msgspec.convert(_normalise(entry), kind, strict=False)  # RabbitMQ also reads "true" as true
        except msgspec.ValidationError as error:
            text = str(error).replace(" - at `$.", " in `").replace("`_Float`", "`float`")
            raise self._error(path, text[0].lower() + text[1:]) from error

    def _error(self, path: tuple[str | int, ...], reason: str) -> InvalidDefinitions:
        line = self._document.find_line(path)
        place = self._where if line is None else f"{self._where} line {line}"
        # An export is often a single line, so the number of the entry is needed too.
        return InvalidDefinitions(f"{place}: {path[0]}{''.join(f'[{each}]' for each in path[1:])}: {reason}")

    def _read_operator_policy(self, parameter: _Parameter, number: int) -> RabbitPolicy:
        value = parameter.value
        entry = {**value, "name": parameter.name, "vhost": parameter.vhost} if isinstance(value, dict) else value
        return self._convert(entry, RabbitPolicy, ("parameters", number))


def _omit_vhost(name: str, reason: str) -> Omission:
    return Omission(f"virtual host {name}, with all its contents", reason)


def _omit_parameter(parameter: _Parameter) -> Omission:
    if parameter.component == "shovel":
        reason = "Sybline has no shovels; run the shovel on a RabbitMQ node, with Sybline's AMQP URL as one end"
    elif parameter.component.startswith("federation"):
        reason = "Sybline has no federation; move the messages with a program that consumes and republishes them"
    else:
        reason = "it configures a RabbitMQ plugin, and Sybline has no plugins"
    return Omission(f"{parameter.component or 'parameter'} {parameter.name}", reason, fault="invalid")


def _omit_global_parameter(parameter: _Parameter) -> Iterator[Omission]:
    item = f"global parameter {parameter.name}"
    if parameter.value in (None, {}) or parameter.name == "internal_cluster_id":  # Every cluster has one.
        return
    if parameter.name in _DESCRIPTIVE_PARAMETERS:
        yield Omission(item, "it describes the RabbitMQ cluster; Sybline does not need it")
    else:
        yield Omission(item, "it configures RabbitMQ or a plugin, and has no meaning in Sybline", fault="invalid")
