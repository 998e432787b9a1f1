"""Grafana's dashboards as JSON: what a panel is, and where it stands."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from sybline_operator.json_object import Json

WIDTH: Final = 24  # of Grafana's grid
_SCHEMA: Final = 39  # Grafana 10.4 and later
_LINE: Final = 110
_OPTIONS: Final[dict[str, Json]] = {
    "timeseries": {"tooltip": {"mode": "multi", "sort": "desc"}},
    "stat": {"colorMode": "background", "graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
    "state-timeline": {"showValue": "never", "mergeValues": True},
    "table": {},
}
_SOURCE: Final[Json] = {"type": "prometheus", "uid": "${datasource}"}
_DATASOURCE: Final[Json] = {"name": "datasource", "label": "data source", "type": "datasource", "query": "prometheus"}


@dataclass(frozen=True, kw_only=True)
class Panel:
    """One panel; `queries` maps the legend of each query to its text."""

    title: str
    answers: str
    queries: Mapping[str, str]
    kind: str = "timeseries"
    unit: str = "short"
    width: int = 12
    height: int = 7
    words: Mapping[int, tuple[str, str]] = field(default_factory=dict)  # text and colour of a value
    limits: Mapping[int, str] = field(default_factory=dict)  # colour from a value on; the first is for all below, too
    if_empty: str = "no data"
    link: Json | None = None  # of each line


def tile(
    title: str,
    answers: str,
    query: str,
    *,
    words: Mapping[int, tuple[str, str]] | None = None,
    limits: Mapping[int, str] | None = None,
    unit: str = "short",
    if_empty: str = "no data",
) -> Panel:
    """Return a panel with the present value of a query."""
    return Panel(
        title=title,
        answers=answers,
        queries={"": query},
        kind="stat",
        unit=unit,
        width=6,
        height=4,
        words=words or {},
        limits=limits or {0: "text"},
        if_empty=if_empty,
    )


def variable(name: str, selector: str, label: str) -> Json:
    """Return a choice at the top of a dashboard: the values that a label has."""
    query = f"label_values({selector}, {label})"
    return {"name": name, "type": "query", "datasource": _SOURCE, "query": query, "refresh": 2, "sort": 1}


def text_box(name: str, label: str) -> Json:
    """Return a variable that the user types. Unlike a choice among the values of a label, it may be empty."""
    return {"name": name, "label": label, "type": "textbox", "query": ""}


def dashboard(uid: str, title: str, variables: Sequence[Json], panels: Sequence[Panel]) -> str:
    """Return the text of a dashboard's file."""
    others = {
        "type": "dashboards",
        "title": "Sybline",
        "tags": ["sybline"],
        "tooltip": "the other dashboards of Sybline",
        "icon": "external link",
        "asDropdown": False,
        "targetBlank": False,
        "keepTime": True,
        "includeVars": True,
    }
    parts: Json = {
        "uid": uid,
        "title": title,
        "tags": ["sybline"],
        "schemaVersion": _SCHEMA,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-6h", "to": "now"},
        "links": [others],
        "templating": {"list": [_DATASOURCE, *variables]},
        "panels": _placed(panels),
    }
    return _as_text(parts) + "\n"


def _placed(panels: Sequence[Panel]) -> list[Json]:
    """Place panels from left to right, in rows."""
    placed = []
    x = y = height = 0
    for number, panel in enumerate(panels, start=1):
        if x + panel.width > WIDTH:
            x, y, height = 0, y + height, 0
        placed.append(_panel(panel, number, {"x": x, "y": y, "w": panel.width, "h": panel.height}))
        x, height = x + panel.width, max(height, panel.height)
    return placed


def _panel(panel: Panel, number: int, place: Json) -> Json:
    is_graph = panel.kind == "timeseries"
    defaults: Json = {"unit": panel.unit, "noValue": panel.if_empty}
    if is_graph:
        defaults["min"] = 0
    if panel.words:
        texts = {str(value): {"text": text, "color": colour} for value, (text, colour) in panel.words.items()}
        defaults["mappings"] = [{"type": "value", "options": texts}]
    if panel.limits:
        steps: list[Json] = [{"value": value, "color": colour} for value, colour in panel.limits.items()]
        steps[0]["value"] = None
        defaults["thresholds"] = {"mode": "absolute", "steps": steps}
    if panel.link:
        defaults["links"] = [panel.link]
    made = {
        "id": number,
        "type": panel.kind,
        "title": panel.title,
        "description": panel.answers,
        "gridPos": place,
        "datasource": _SOURCE,
        "targets": [_target(panel, *query) for query in zip("ABCD", panel.queries.items(), strict=False)],
        "fieldConfig": {"defaults": defaults, "overrides": []},
        "options": _OPTIONS[panel.kind],
    }
    if panel.kind == "table":
        hidden = {"excludeByName": {"Time": True, "Value": True}}
        made["transformations"] = [{"id": "organize", "options": hidden}]
    return made


def _target(panel: Panel, letter: str, query: tuple[str, str]) -> Json:
    legend, text = query
    target: Json = {"refId": letter, "expr": text, "legendFormat": legend}
    if panel.kind in ("stat", "table"):
        # The present value only: a range would show the last one of members that are gone.
        target |= {"instant": True, "range": False, "format": "table" if panel.kind == "table" else "time_series"}
    return target


def _as_text(value: object, indent: str = "") -> str:
    """Return JSON in which everything that fits is on one line."""
    line = json.dumps(value, ensure_ascii=False)
    if len(indent) + len(line) < _LINE or not isinstance(value, dict | list):
        return line
    inner = f"{indent}  "
    if isinstance(value, dict):
        parts = [f"{json.dumps(key)}: {_as_text(part, inner)}" for key, part in value.items()]
    else:
        parts = [_as_text(part, inner) for part in value]
    begin, end = "{}" if isinstance(value, dict) else "[]"
    return f"{begin}\n{inner}" + f",\n{inner}".join(parts) + f"\n{indent}{end}"
