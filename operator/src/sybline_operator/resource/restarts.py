"""When members may be restarted: `spec.restarts`."""

from typing import Annotated, Literal

from pydantic import Field

from sybline_operator.resource.part import (
    Positive,
    SchemaModel,
    TimeZone,
)
from sybline_operator.resource.schema import field


class Window(SchemaModel):
    """A maintenance window in which members may be restarted."""

    days: list[Literal["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]] = field(
        "Days on which the window opens. Defaults to every day.", [], max_items=7
    )
    start: str = field(
        "Local time at which the window opens, such as 02:30.", pattern="^([01][0-9]|2[0-3]):[0-5][0-9]$"
    )
    hours: Annotated[Positive, Field(le=24)] = field("Length of the window in hours.", maximum=24)
    time_zone: TimeZone = field(
        "Time zone of start, such as Europe/Berlin. Defaults to UTC.", "UTC", max_length=63, stored_default=None
    )


class Restarts(SchemaModel):
    """When members may be restarted for a change."""

    policy: Literal["Automatic", "Approval"] = field(
        "With Automatic, a spec change restarts members at once, or in the next window if windows are set. With "
        "Approval, the restart waits for the annotation sybline.io/approve-restart, or for a window.",
        "Automatic",
    )
    windows: list[Window] = field(
        "Weekly maintenance windows for pending restarts. Members that remain when a window closes wait for the next "
        "one, or for an approval.",
        [],
        max_items=16,
    )
