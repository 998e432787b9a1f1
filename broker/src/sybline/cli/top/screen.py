"""The live screen of `sybline top`. It shows as many columns and rows as fit the terminal."""

import asyncio
import contextlib
import os
import signal
import sys
import termios
import tty
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.live import Live
from rich.table import Table
from rich.text import Text

from sybline.cli.signals import run_shielded
from sybline.cli.top.figures import MEMBER_COLUMNS, ClusterPoller, ClusterStatistics, Rows
from sybline.client.errors import UnavailableError
from sybline.util.text import escape_controls

_KEYS: Final = 64  # bytes that are read at a time
_GAP: Final = 2  # spaces between columns
_NAME_MIN: Final = 12  # cells of the first column; other columns go before it gets narrower
_VHOST_MAX: Final = 20  # cells
_TROUBLE_MIN: Final = 12  # cells; enough for any one kind of trouble
# Left out first where the terminal is narrow.
_LEAST_NEEDED: Final = ("OLDEST", "UNACKED", "ROLE", "DEAD", "LAG", "OUT/S", "IN/S", "VHOST", "TROUBLE")


class Screen:
    """The latest statistics, and the error of the latest poll if it failed."""

    def __init__(self) -> None:
        self.figures: ClusterStatistics | None = None
        self.error = ""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render the screen for the current size of the terminal."""
        width, height = options.max_width, options.height or console.height
        if self.error:
            yield Text(escape_controls(self.error), style="bold red", no_wrap=True, overflow="ellipsis")
        if self.figures is None:
            if not self.error:
                yield Text("connecting …")
            return
        yield Text(f"{self.figures.headline}   q quits", style="bold", no_wrap=True, overflow="ellipsis")
        members = self.figures.members
        taken = 1 + bool(self.error) + (len(members) + 2 if members else 0)  # lines of the rest
        room = max(1, height - taken - 3)  # beside an empty line, the header, and how many queues are not shown
        queues = self.figures.queues
        yield Text()
        yield fit_table_to_width(self.figures.queue_columns, queues[:room], width)
        if len(queues) > room:
            yield Text(f"and {len(queues) - room:,} more", style="dim")
        if members:
            yield Text()
            yield fit_table_to_width(MEMBER_COLUMNS, members, width)


def fit_table_to_width(columns: Sequence[str], rows: Rows, width: int) -> Table:
    """Return a table of the columns that fit into this width. Only text columns are truncated."""
    rows = [tuple(map(escape_controls, row)) for row in rows]
    widths = [max(map(cell_len, cells)) for cells in zip(columns, *rows, strict=True)]
    shown = list(range(len(columns)))
    if "VHOST" in columns:
        widths[1] = min(widths[1], _VHOST_MAX)
    if "TROUBLE" in columns:  # The most severe trouble is first, so the rest may be cut.
        widths[-1] = min(widths[-1], max(_TROUBLE_MIN, width - sum(_GAP + each for each in widths[:-1])))

    def width_left_for_names() -> int:
        return width - sum(_GAP + widths[place] for place in shown[1:])

    for name in _LEAST_NEEDED:
        if width_left_for_names() >= min(_NAME_MIN, widths[0]):
            break
        if name in columns:
            shown.remove(columns.index(name))
    widths[0] = max(1, min(widths[0], width_left_for_names()))
    table = Table(box=None, padding=(0, _GAP, 0, 0), pad_edge=False, header_style="bold")
    for place in shown:
        is_text = place == 0 or columns[place] in ("VHOST", "ROLE", "STATE", "TROUBLE")
        table.add_column(columns[place], justify="left" if is_text else "right", no_wrap=True, width=widths[place])
    for row in rows:
        table.add_row(*(Text(row[place]) for place in shown))
    return table


async def show_live(watcher: ClusterPoller, every_s: float) -> None:
    """Show the statistics until the user presses `q`.

    Raises:
        CommandFailed: a poll failed with a permanent error.
    """
    screen, ended = Screen(), asyncio.Event()
    try:
        with _watching_for_quit_key(ended.set), Live(screen, screen=True, auto_refresh=False) as live:
            asyncio.get_running_loop().add_signal_handler(signal.SIGWINCH, live.refresh)
            polling = asyncio.ensure_future(_keep_polling(watcher, every_s, screen, live))
            ending = asyncio.ensure_future(ended.wait())
            try:
                await asyncio.wait({polling, ending}, return_when=asyncio.FIRST_COMPLETED)
                if polling.done():
                    polling.result()
            finally:
                polling.cancel()
                ending.cancel()
                await asyncio.gather(polling, ending, return_exceptions=True)
    finally:
        await run_shielded(watcher.close())


async def _keep_polling(watcher: ClusterPoller, every_s: float, screen: Screen, live: Live) -> None:
    clock = asyncio.get_running_loop().time
    seen_s = clock()
    while True:
        live.refresh()
        try:
            screen.figures = await watcher.poll()
        except UnavailableError as error:
            screen.error = f"no update for {clock() - seen_s:.0f} s: {error}"
        else:
            screen.error, seen_s = "", clock()
        live.refresh()
        await asyncio.sleep(every_s)


@contextlib.contextmanager
def _watching_for_quit_key(end: Callable[[], None]) -> Iterator[None]:
    """For the duration of a block, call `end` when the user presses `q`.

    Without a terminal as input, no key is read.
    """
    if sys.stdin is None or not sys.stdin.isatty():
        yield
        return
    keys, loop = sys.stdin.fileno(), asyncio.get_running_loop()

    def read() -> None:
        typed = os.read(keys, _KEYS)
        if not typed or b"q" in typed.lower():
            end()

    before = termios.tcgetattr(keys)
    tty.setcbreak(keys)
    loop.add_reader(keys, read)
    try:
        yield
    finally:
        loop.remove_reader(keys)
        termios.tcsetattr(keys, termios.TCSANOW, before)
