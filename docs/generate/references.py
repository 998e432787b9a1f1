"""The parts of the manual that come from the source, by the name in their markers."""

import ast
import re
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Any, Final

import yaml

from docs.generate.commands import describe_commands
from docs.generate.crds import describe_cluster, describe_resources
from docs.generate.markdown import DOCS, Link, format_table, read_title
from docs.generate.methods import describe_methods, describe_short_routes
from docs.generate.permission_table import list_rows
from sybline import limits
from sybline.config.keys import KEYS
from sybline.queue_options import FIELDS, Duration, Limit, Number, OneOf, QueueField
from sybline.state_machine.accounts.roles import built_in_roles
from sybline.state_machine.permissions import actions
from sybline_operator.metrics import Metrics

ROOT: Final = DOCS.parent
# The section "Values" of the page of settings has these once.
_USUAL_VALUES: Final = re.compile(
    r"true or false|the path of a (file|directory)|a port from 1 to 65535|1 to 1024 bytes of UTF-8"
    r"|up to 512 printable ASCII characters without spaces"
)
_SPARSE: Final = re.compile(r"Only queues with [^.]* have the series\.")  # The page of metrics explains it once.
_LIMITS: Final = (
    ("Message body, by default (`limits.body_bytes_max`)", "BODY_BYTES_DEFAULT"),
    ("Message body, at the highest setting", "BODY_BYTES_MAX"),
    ("Request or frame with several messages", "MESSAGE_BYTES_MAX"),
    ("Entries in a [list or map of a request](#counts-in-a-request) that has no other limit", "LIST_ENTRIES_MAX"),
    ("Messages in a batch of the original API", "ATOMIC_BATCH_MESSAGES_MAX"),
    ("Messages in a batch over REST", "REST_BATCH_MESSAGES_MAX"),
    ("Runs of messages with one key and size in such a batch", "PUBLISHED_RUNS_MAX"),
    ("Routing keys in such a batch", "BATCH_KEYS_MAX"),
    ("Messages in a publish frame", "BATCH_MESSAGES_MAX"),
    ("Rows of a publish frame", "FRAME_ROWS_MAX"),
    ("Rows of a publish frame with delays, TTLs, priorities or groups", "MARKED_ROWS_MAX"),
    ("Header sets of a publish frame", "HEADER_SETS_MAX"),
    ("Text headers in all these sets, and likewise binary ones", "FRAME_HEADERS_MAX"),
    ("Messages that a consumer names when it resumes", "RESUMED_MESSAGES_MAX"),
    ("Changes in one `ApplyChanges`", "CHANGES_PER_BATCH_MAX"),
    (
        "Producers or consumers in all its access lists; allowed or denied names in all rights of a role",
        "NESTED_NAMES_MAX",
    ),
    ("Groups in one `ConfigureGroups`", "GROUPS_PER_CHANGE_MAX"),
    ("Ids in one purge, redrive, run or reschedule", "MOVES_PER_COMMAND_MAX"),
    ("Headers in a filter", "FILTER_HEADERS_MAX"),
    ("Filter values of a stream reader", "STREAM_FILTERS_MAX"),
    ("JSON values in definitions that the management API imports", "IMPORTED_VALUES_MAX"),
    ("Entries in all lists of these definitions", "IMPORTED_ENTRIES_MAX"),
    ("Headers of a message, except over AMQP", "HEADERS_MAX"),
    ("Size of all headers of a message, except over AMQP", "HEADERS_BYTES_MAX"),
    ("AMQP frame, which holds all headers and properties of a message", "AMQP_FRAME_BYTES_MAX"),
    ("Queue name or routing key", "QUEUE_NAME_BYTES_MAX"),
    ("Queues", "QUEUES_MAX"),
    ("Messages in a queue, by default", "QUEUE_MESSAGES_DEFAULT"),
    ("Messages in a queue, at the highest setting", "QUEUE_NUMBER_MAX"),
    ("Exchanges", "EXCHANGES_MAX"),
    ("Bindings", "BINDINGS_MAX"),
    ("Queues of one routing key", "QUEUES_PER_KEY_MAX"),
    ("Bindings of one key in a named exchange, or of a fanout exchange", "BINDINGS_PER_KEY_MAX"),
    ("Topic patterns with wildcards", "ALL_TOPIC_PATTERNS_MAX"),
    ("Topic patterns with wildcards of one exchange", "TOPIC_PATTERNS_MAX"),
    ("Words in a pattern with wildcards", "TOPIC_WORDS_MAX"),
    ("Arguments of a binding to a headers exchange", "BINDING_ARGUMENTS_BYTES_MAX"),
    ("Weight of a binding to a consistent-hash exchange", "HASH_WEIGHT_MAX"),
    ("Blocked routing keys of a queue that other dead letters pass", "PARKED_ROUTES_MAX"),
    ("Routing keys in the headers CC and BCC", "COPY_KEYS_MAX"),
    ("Steps to route one message", "ROUTE_STEPS_MAX"),
    ("Virtual hosts", "VHOSTS_MAX"),
    ("Name of a virtual host or a policy", "VHOST_NAME_BYTES_MAX"),
    ("Policies and operator policies", "POLICIES_MAX"),
    ("Pattern or definition of a policy", "POLICY_BYTES_MAX"),
    ("Entries in the access list of a queue", "ACCESS_LIST_ENTRIES_MAX"),
    ("Consumers of a queue", "CONSUMERS_PER_QUEUE_MAX"),
    ("Unacked messages of a consumer that fetches", "LEASED_PER_CONSUMER_MAX"),
    ("Error text of a nack or reject", "NACK_ERROR_BYTES_MAX"),
    ("Calls that scan queues on a member at a time", "SCANS_AT_ONCE_MAX"),
    ("Messages in one fetch", "FETCH_AMOUNT_MAX"),
    ("Ids in one batch ack or nack", "BATCH_IDS_MAX"),
    ("Streaming RPCs and long polls of a member", "LONG_CALLS_MAX"),
    ("Streaming RPCs and long polls of one user on a member", "LONG_CALLS_PER_USER_MAX"),
    ("AMQP connections of a member, by default (`amqp.max_connections`)", "AMQP_CONNECTIONS_DEFAULT"),
    ("AMQP connections of a member, at the highest setting", "AMQP_CONNECTIONS_MAX"),
    ("AMQP connections of a member that have not logged in", "AMQP_LOGINS_MAX"),
    ("Channels of an AMQP connection", "AMQP_CHANNELS_MAX"),
    ("AMQP consumers of a member", "AMQP_CONSUMERS_MAX"),
    ("Unacked messages of an AMQP consumer", "AMQP_PREFETCH_MAX"),
    ("AMQP frame", "AMQP_FRAME_BYTES_MAX"),
    ("AMQP frame before the login", "AMQP_LOGIN_FRAME_BYTES_MAX"),
    ("All bytes of an AMQP client before the login", "AMQP_LOGIN_BYTES_MAX"),
    ("Nesting of AMQP tables", "AMQP_TABLE_DEPTH_MAX"),
    ("Long poll", "FETCH_WAIT_MS_MAX"),
    ("Consumer timeout over gRPC, by default", "LEASE_RENEWAL_MS_MAX"),
    ("Delay of a nack", "RETURN_DELAY_MS_MAX"),
    ("Idempotency key", "IDEMPOTENCY_KEY_BYTES_MAX"),
    ("Idempotency keys that are remembered", "IDEMPOTENCY_KEYS_MAX"),
    ("Unique keys that are taken in one queue", "UNIQUE_KEYS_MAX"),
    ("Error texts of all queues", "ALL_ERRORS_BYTES_MAX"),
    ("Groups of one queue that are paused or have limits of their own", "GROUP_EXCEPTIONS_MAX"),
    ("Deduplication by idempotency key", "IDEMPOTENCY_WINDOW_MS"),
    ("gRPC producers that are remembered", "PRODUCERS_MAX"),
    ("Deduplication for an idle gRPC producer", "PRODUCER_IDLE_MS"),
    ("Users", "USERS_MAX"),
    ("Roles", "ROLES_MAX"),
    ("Roles of a user in one virtual host", "ROLES_PER_USER_MAX"),
    ("Sessions", "SESSIONS_MAX"),
    ("Sessions of a user", "SESSIONS_PER_USER_MAX"),
    ("Password", "PASSWORD_BYTES_MAX"),
)


def _settings() -> Iterator[str]:
    for section, keys in groupby(KEYS.values(), lambda key: key.path.rpartition(".")[0]):
        yield f"## {section or 'Top level'}"
        yield format_table(
            ("key", "default", "allowed", "live", "meaning"),
            (
                (
                    f"`{key.name}`",
                    "required" if key.is_required else key.default and f"`{key.default}`",
                    "" if _USUAL_VALUES.fullmatch(key.allowed) else key.allowed,
                    "cluster" if key.is_common else "yes" if key.is_live else "",
                    key.purpose,
                )
                for key in keys
            ),
        )


def _metrics() -> Iterator[str]:
    # Members define their metrics in tables of several shapes, but always by `Family(name, kind, help)`.
    sources = (ROOT / "broker/src/sybline/telemetry").glob("*.py")
    families = [
        [ast.literal_eval(argument) for argument in node.args]
        for source in sources
        for node in ast.walk(ast.parse(source.read_text(encoding="utf-8")))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "Family"
    ]
    head = ("metric", "type", "meaning")
    yield "## Members"
    yield format_table(
        head, ((f"`{name}`", kind, _SPARSE.sub("Sparse.", text)) for name, kind, text in sorted(families))
    )
    yield "## Operator"
    yield format_table(
        head,
        (
            (f"`{each.name}{'_total' if each.type == 'counter' else ''}`", each.type, each.documentation)
            for each in Metrics().registry.collect()
            if each.name.startswith("sybline_")
        ),
    )
    yield "## Alerts"
    groups = _read_yaml("charts/sybline-operator/files/alerts.yaml")["groups"]
    rules = (rule for group in groups for rule in group["rules"])
    yield format_table(("alert", "severity", "summary", "what to do"), map(_describe_alert, rules))


def _describe_alert(rule: dict[str, Any]) -> tuple[str, ...]:
    summary = re.sub(r"\{\{ with .*?\{\{ end \}\}", "", rule["annotations"]["summary"])
    runbook = rule["annotations"]["runbook_url"].removeprefix("docs/")
    link = Link(f"[{read_title(DOCS / runbook.partition('#')[0])}](../{runbook})")
    return (
        f"`{rule['alert']}`",
        rule["labels"]["severity"],
        re.sub("{{.*?}}", "…", summary).replace(" in …/…", ""),
        link,
    )


def _queue_options() -> Iterator[str]:
    rows = (
        (f"`{each.name}`", f"`{each.flag}`", each.help, _range_of(each), _default_of(each), _notes_on(each))
        for each in FIELDS
    )
    yield format_table(("option", "flag", "meaning", "range", "default", "notes"), rows)


def _range_of(option: QueueField) -> str:
    if isinstance(option, Duration):
        return f"{option.format_value(option.minimum)} to {option.format_value(option.maximum)}"
    return f"{option.minimum} to {option.maximum:,}" if isinstance(option, Number) else option.allowed


def _default_of(option: QueueField) -> str:
    if isinstance(option, Limit):
        return (
            f"the setting `{option.setting_name}`, initially {f'{option.default:,}' if option.default else 'no limit'}"
        )
    return option.format_value(option.default) or (option.off if isinstance(option, OneOf) else "none")


def _notes_on(option: QueueField) -> str:
    notes = ["fixed"] * option.is_fixed + ["DLQ"] * option.applies_to_dead_letters
    return "; ".join(notes)


def _limits() -> Iterator[str]:
    yield format_table(("what", "limit"), ((what, _with_unit(name, getattr(limits, name))) for what, name in _LIMITS))


def _with_unit(name: str, value: int) -> str:
    units: tuple[tuple[int, str], ...] = ((1, ""),)
    if "_BYTES" in name:
        units = ((limits.MIB, "MiB"), (limits.KIB, "KiB"), (1, "bytes"))
    elif "_MS" in name:
        units = ((3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms"))
    size, unit = next((size, unit) for size, unit in units if value % size == 0 and (size == 1 or value < 1024 * size))
    return f"{value // size:,} {unit}"


def _actions() -> Iterator[str]:
    scopes = {
        **dict.fromkeys(actions.Action, "a virtual host"),
        **dict.fromkeys(actions.CLUSTER_ACTIONS, "the cluster"),
        **dict.fromkeys(actions.QUEUE_ACTIONS, "queues, by name"),
        **dict.fromkeys(actions.KEY_ACTIONS, "routing keys, by name"),
        **dict.fromkeys(actions.NAMED_ACTIONS, "queues, exchanges and keys, by name"),
    }
    allowed = [
        (name, each.action) for name, role in built_in_roles().items() for each in role.permissions if each.allow
    ]
    rows = (
        (operation, f"`{action}`", scopes[action], ", ".join(role for role, each in allowed if each == action))
        for action, operation in actions.OPERATIONS.items()
    )
    yield format_table(("operation", "action", "applies to", "built-in roles"), rows)


def _permissions() -> Iterator[str]:
    yield format_table(("Operation", "Actions of a role", "Or expressions", "Or tag"), list_rows())


def _decisions() -> Iterator[str]:
    records = (path for path in sorted((DOCS / "adr").glob("*.md")) if not path.name.startswith("0000"))
    yield "\n".join(f"- [{path.name[:4]}]({path.name}): {read_title(path).partition(': ')[2]}" for path in records)


def _read_yaml(path: str) -> Any:
    return yaml.safe_load((ROOT / path).read_text(encoding="utf-8"))


REFERENCES: Final[dict[str, Callable[[], Iterable[str]]]] = {
    "actions": _actions,
    "permissions": _permissions,
    "commands": describe_commands,
    "methods": describe_methods,
    "short-routes": describe_short_routes,
    "settings": _settings,
    "metrics": _metrics,
    "limits": _limits,
    "queue-options": _queue_options,
    "crd": describe_cluster,
    "resources": describe_resources,
    "decisions": _decisions,
}
