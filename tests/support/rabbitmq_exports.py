"""RabbitMQ definitions exports for tests: two that RabbitMQ 4.2.5 wrote, and small ones built from sections."""

import json
from pathlib import Path
from typing import Any, Final

from sybline.definitions.model import Definitions
from sybline.definitions.rabbitmq.accounts import UserImportOptions
from sybline.definitions.rabbitmq.conversion import convert
from sybline.definitions.rabbitmq.export import read_export
from sybline.state_machine import versions

WHOLE_BROKER: Final = Path(__file__).resolve().parents[1] / "data/rabbitmq/rabbitmqctl.json"
ONE_VHOST: Final = WHOLE_BROKER.with_name("management-vhost.json")  # its virtual host `/`, from the management UI
EMPTY: Final = Definitions({}, {}, {}, {}, state_version=versions.KNOWN, default_vhost="/")


def imported(
    export: bytes | dict[str, Any], current: Definitions = EMPTY, vhost: str | None = None
) -> tuple[Definitions, dict[str, str]]:
    """Return the definitions of an export, and the reasons of its omissions by item."""
    raw = export if isinstance(export, bytes) else json.dumps({"queues": [], **export}).encode()
    converted = convert(read_export("export.json", raw, vhost), current, UserImportOptions())
    reasons: dict[str, str] = {}
    for each in converted.omissions:
        reasons[each.item] = f"{reasons.get(each.item, '')}{each.reason}\n"
    return converted.wanted, reasons
