"""The list of what an import leaves out."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from sybline.util.text import escape_controls


class Omission(NamedTuple):
    """An item of an export that is not imported, or only in part."""

    item: str  # such as "queue orders"
    reason: str  # with what to do instead
    is_partial: bool = False
    # Why an import without a report must fail: the entry cannot be honoured, or names something that does not exist.
    fault: Literal["", "invalid", "missing"] = ""

    def in_vhost(self, name: str) -> "Omission":
        """Return a copy whose item is prefixed with the virtual host, unless `name` is "" (the default one)."""
        return self._replace(item=f"vhost {name}: {self.item}") if name else self


def describe_omissions(omissions: Iterable[Omission]) -> str:
    """Return the list as text, or "" if it is empty. Items are grouped by reason."""
    grouped: dict[bool, dict[str, list[str]]] = {False: {}, True: {}}
    for each in omissions:
        grouped[each.is_partial].setdefault(escape_controls(each.reason), []).append(escape_controls(each.item))
    sections = []
    for title, reasons in (("Not imported:", grouped[False]), ("Imported in part:", grouped[True])):
        lines = [title]
        for reason, items in reasons.items():
            lines += [*(f"  {item}" for item in items), f"      {reason}"]
        if reasons:
            sections.append("\n".join(lines))
    return "\n\n".join(sections)
