"""Reads a RabbitMQ definitions export, checks its types, and splits it by virtual host.

An export has the whole broker or one virtual host. In the latter, the entries do not name their virtual host. No error
or omission quotes the value of a parameter, because shovels and federation have passwords in their URIs.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, TypeVar

import msgspec

from sybline.definitions.file import FILE_VALUES_MAX, check_size
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.documents.document import Document, DocumentError
from sybline.documents.json_reader import read_json

_DEFAULT_VHOST: Final = "/"
_TABLES: Final = ("arguments", "definition", "metadata", "limits", "value")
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
    password: str = ""  # only in files that people write
    password_hash: str = ""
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
    description: str
    tags: list[str]
    default_queue_type: str
    limits: dict[str, Any]
    is_before_4: bool  # False if the file names no version
    queues: list[RabbitQueue]
    exchanges: list[RabbitExchange]
    bindings: list[RabbitBinding]
    policies: list[RabbitPolicy]
    operator_policies: list[RabbitPolicy]
    permissions: list[RabbitPermission]
    topic_permissions: list[RabbitTopicPermission]
    omissions: list[Omission]  # its parameters


@dataclass(frozen=True, slots=True, repr=False)
class RabbitExport:
    """The chosen virtual hosts of an export, and all users."""

    where: str
    vhosts: list[RabbitVhost]
    users: list[RabbitUser]
    omissions: list[Omission]  # the rest of the file
    is_selected: bool  # One virtual host was asked for.

    def find_used(self) -> list[RabbitVhost]:
        """Return the virtual hosts that have queues, or all if none has."""
        return [each for each in self.vhosts if each.queues] or self.vhosts

    def choose_one(self) -> "RabbitExport":
        """Return the export with only `/`, or else with the only virtual host that has queues.

        Raises:
            InvalidDefinitions: it has neither.
        """
        candidates = self.find_used()
        chosen = candidates if len(candidates) == 1 else [each for each in candidates if each.name == _DEFAULT_VHOST]
        reason = "members of an earlier release have one virtual host; upgrade them, and import again"
        if not chosen:
            names = ", ".join(each.name for each in self.vhosts)
            raise InvalidDefinitions(
                f"{self.where}: has several virtual hosts, but {reason}, or choose one with --vhost: {names}"
            )
        others = (_omit_vhost(each.name, reason) for each in self.vhosts if each is not chosen[0])
        return replace(self, vhosts=chosen, omissions=[*others, *self.omissions])


def split_tags(tags: list[str] | str) -> list[str]:
    """Return the tags of a user or a virtual host, which are separated by commas before RabbitMQ 3.9."""
    return [*filter(None, map(str.strip, tags.split(",") if isinstance(tags, str) else tags))]


_Entry = TypeVar("_Entry", bound=msgspec.Struct)


def read_export(where: str, raw: bytes, vhost: str | None) -> RabbitExport:
    """Return the export with all its virtual hosts, or only with `vhost`.

    Raises:
        InvalidDefinitions: the text is no export, or has no such virtual host. The message begins with `where`.
    """
    check_size(where, raw)
    try:
        reader = _Reader(where, read_json(raw, values_max=FILE_VALUES_MAX))
    except DocumentError as error:
        raise InvalidDefinitions(f"{error.describe(where)}; expected a RabbitMQ definitions export in JSON") from error
    return reader.read(vhost)


def read_export_as_released(where: str, raw: bytes) -> RabbitExport:
    """Like `read_export`, but select the only used virtual host unless it is `/`, as scripts of 0.3.0 expect."""
    export = read_export(where, raw, None)
    used = [each.name for each in export.find_used()]
    return read_export(where, raw, used[0]) if len(used) == 1 and used[0] not in ("", _DEFAULT_VHOST) else export


def _normalise(entry: Any) -> Any:
    """Return an entry without its nulls, and with tables that Erlang wrote as lists of pairs as mappings."""
    if not isinstance(entry, dict):
        return entry
    return {
        key: dict(value) if key in _TABLES and _is_pairs(value) else value
        for key, value in entry.items()
        if value is not None
    }


def _is_pairs(value: object) -> bool:
    return isinstance(value, list) and all(
        isinstance(pair, list) and len(pair) == 2 and isinstance(pair[0], str) for pair in value
    )


class _Reader:
    """Reads the sections of one export, and keeps track of what it has not read."""

    def __init__(self, where: str, document: Document) -> None:
        self._where = where
        self._document = document
        self._root: dict[str, Any] = _normalise(document.value)
        self._omissions: list[Omission] = []
        self._read_keys = {*_DESCRIPTIONS, "metadata", "limits"}
        if not isinstance(self._root, dict) or not any(
            isinstance(self._root.get(key), list) for key in ("queues", "exchanges", "bindings", "users", "vhosts")
        ):
            raise InvalidDefinitions(
                f"{where}: not a RabbitMQ definitions export, which has lists such as `queues`; create one with "
                "`rabbitmqctl export_definitions`, or use `sybline definitions apply` for a Sybline file"
            )

    def read(self, wanted: str | None) -> RabbitExport:
        queues, exchanges = self._list("queues", RabbitQueue), self._list("exchanges", RabbitExchange)
        bindings, policies = self._list("bindings", RabbitBinding), self._list("policies", RabbitPolicy)
        permissions = self._list("permissions", RabbitPermission)
        topic_permissions = self._list("topic_permissions", RabbitTopicPermission)
        parameters, users = self._list("parameters", _Parameter), self._list("users", RabbitUser)
        vhosts = {each.name: each for each in self._list("vhosts", _Vhost)}
        scoped = (*queues, *exchanges, *bindings, *policies, *permissions, *topic_permissions, *parameters)
        if not vhosts and all(each.vhost is None for each in scoped):
            name = self._root.get("original_vhost_name") or wanted or ""
            described = {"name": name, **{key: self._root.get(key) for key in ("metadata", "limits")}}
            vhosts[name] = self._convert(described, _Vhost, ("metadata",))
        unnamed = next(iter(vhosts)) if len(vhosts) == 1 else _DEFAULT_VHOST
        for each in scoped:
            each.vhost = unnamed if each.vhost is None else each.vhost
            if each.vhost not in vhosts:
                vhosts[each.vhost] = _Vhost(name=each.vhost)
        if wanted is not None and wanted not in vhosts:
            names = ", ".join(sorted(vhosts))
            raise InvalidDefinitions(f"{self._where}: has no virtual host {wanted}; choose one with --vhost: {names}")
        for name in sorted(vhosts.keys() - {wanted}) if wanted is not None else ():
            self._omissions.append(
                _omit_vhost(name, f"only {wanted} is selected; use --all-vhosts instead of --vhost or the default")
            )
        self._omissions += _omit_global_parameters(self._list("global_parameters", _Parameter))
        for key in (key for key in self._root if key not in self._read_keys):
            self._omissions.append(Omission(f"section {key}", "it is unknown; check its spelling"))
        operator_policies = [
            self._read_operator_policy(each, number)
            for number, each in enumerate(parameters)
            if each.component == "operator_policy"
        ]
        sections: dict[str, Sequence[_InVhost]] = {
            "queues": queues,
            "exchanges": exchanges,
            "bindings": bindings,
            "policies": policies,
            "operator_policies": operator_policies,
            "permissions": permissions,
            "topic_permissions": topic_permissions,
            "parameters": parameters,
        }
        split: dict[str | None, dict[str, Any]] = {name: {section: [] for section in sections} for name in vhosts}
        for section, entries in sections.items():
            for entry in entries:
                split[entry.vhost][section].append(entry)
        chosen = [self._read_vhost(vhosts[name], split[name]) for name in sorted(vhosts) if wanted in (None, name)]
        return RabbitExport(self._where, chosen, users, self._omissions, is_selected=wanted is not None)

    def _read_vhost(self, vhost: _Vhost, sections: dict[str, Any]) -> RabbitVhost:
        metadata, parameters = self._convert(vhost.metadata, _Metadata, ("vhosts",)), sections.pop("parameters")
        limits = dict(vhost.limits)
        for each in (each for each in parameters if each.component == "vhost-limits"):
            limits |= each.value if isinstance(each.value, dict) else {each.name: each.value}
        version = str(self._root.get("rabbitmq_version") or self._root.get("rabbit_version"))
        return RabbitVhost(
            name=vhost.name,
            description=vhost.description or metadata.description,
            tags=split_tags(vhost.tags or metadata.tags),
            default_queue_type=vhost.default_queue_type or metadata.default_queue_type,
            limits=limits,
            is_before_4=version.startswith(("2.", "3.")),
            omissions=[*_omit_parameters(parameters)],
            **sections,
        )

    def _list(self, section: str, kind: type[_Entry]) -> list[_Entry]:
        self._read_keys.add(section)
        entries = self._root.get(section, [])
        if not isinstance(entries, list):
            raise self._error((section,), "must be a list")
        converted = [self._convert(entry, kind, (section, number)) for number, entry in enumerate(entries)]
        for key in dict.fromkeys(key for entry in entries for key in entry):
            if key not in kind.__struct_encode_fields__:
                self._omissions.append(Omission(f"field {key} in {section}", "it is unknown; check its spelling"))
        return converted

    def _convert(self, entry: Any, kind: type[_Entry], path: tuple[str | int, ...]) -> _Entry:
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


def _omit_parameters(parameters: list[_Parameter]) -> Iterator[Omission]:
    for each in parameters:
        if each.component == "shovel":
            reason = "Sybline has no shovels; run the shovel on a RabbitMQ node, with Sybline's AMQP URL as one end"
        elif each.component.startswith("federation"):
            reason = "Sybline has no federation; move the messages with a program that consumes and republishes them"
        elif each.component in ("operator_policy", "vhost-limits"):
            continue
        else:
            reason = "it configures a RabbitMQ plugin, and Sybline has no plugins"
        yield Omission(f"{each.component or 'parameter'} {each.name}", reason)


def _omit_global_parameters(parameters: list[_Parameter]) -> Iterator[Omission]:
    for each in parameters:
        if each.value not in (None, {}) and each.name != "internal_cluster_id":  # Every cluster has one.
            yield Omission(
                f"global parameter {each.name}", "it describes the RabbitMQ cluster; Sybline does not need it"
            )
