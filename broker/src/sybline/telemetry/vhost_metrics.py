"""Metrics on the usage and limits of virtual hosts, and the `vhost` label.

The default virtual host has no label. In a query, `vhost=""` selects it.
"""

from collections.abc import Iterable
from typing import Final

from sybline.state_machine.reads.vhost import VhostReads
from sybline.telemetry.exposition import Family, label_text, render_family

# By the attribute of VhostUsage, and by the name of the limit.
_USAGE: Final = {
    "connections": Family("sybline_vhost_connections", "gauge", "AMQP connections to the virtual host."),
    "queues": Family("sybline_vhost_queues", "gauge", "Queues in the virtual host, dead-letter queues included."),
    "body_bytes": Family("sybline_vhost_bytes", "gauge", "Size of the messages in all queues of the virtual host."),
    "share": Family(
        "sybline_vhost_share", "gauge", "The highest percentage that it uses of any maximum of the cluster."
    ),
}
_LIMITS: Final = {
    "max_connections": Family("sybline_vhost_max_connections", "gauge", "The limit on connections, if it has one."),
    "max_queues": Family("sybline_vhost_max_queues", "gauge", "The limit on queues, if it has one."),
    "max_bytes": Family("sybline_vhost_max_bytes", "gauge", "The limit on the size of messages, if it has one."),
    "max_share": Family("sybline_vhost_max_share", "gauge", "The limit on its share in percent, if it has one."),
}


def vhost_label(name: str) -> str:
    """Return the label for the stored name of a virtual host, or "" for the default one."""
    return label_text(vhost=name) if name else ""


def render_vhost_metrics(vhosts: Iterable[VhostReads]) -> str:
    """Return the metrics of virtual hosts in the text format."""
    rows = [(vhost_label(each.name), each.usage(), each.limits()) for each in vhosts]
    parts = [
        render_family(family, [(labels, getattr(usage, name)) for labels, usage, _ in rows])
        for name, family in _USAGE.items()
    ]
    for name, family in _LIMITS.items():
        parts.append(render_family(family, [(labels, limits[name]) for labels, _, limits in rows if name in limits]))
    return "".join(parts)
