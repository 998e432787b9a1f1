"""Drives stock Firefox over WebDriver BiDi, because Playwright supports only its own build."""

import asyncio
import contextlib
import itertools
import json
import os
import re
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from aiohttp import ClientSession, ClientWebSocketResponse

from tests.support.needs import firefox
from tests.support.waiting import wait_until

START_S = 120.0
# Firefox looks for its maker's hosts. This proxy does not exist, and addresses of this machine need none.
_SETTINGS = {
    "network.proxy.type": 1,
    **{f"network.proxy.{kind}": "127.0.0.1" for kind in ("http", "ssl")},
    **{f"network.proxy.{kind}_port": 9 for kind in ("http", "ssl")},
}


class Tab:
    """The only tab of a Firefox; `errors` are those of its scripts and of its content policy."""

    def __init__(self, socket: ClientWebSocketResponse) -> None:
        self.errors: list[str] = []
        self._socket = socket
        self._numbers = itertools.count(1)
        self._context = ""

    async def begin(self) -> None:
        """Open the session, and hear of errors."""
        await self._ask("session.new", capabilities={})
        await self._ask("session.subscribe", events=["log.entryAdded"])
        self._context = (await self._ask("browsingContext.getTree"))["contexts"][0]["context"]

    async def open(self, address: str) -> None:
        """Load a page."""
        await self._ask("browsingContext.navigate", context=self._context, url=address, wait="complete")

    async def run(self, script: str) -> Any:
        """Return the value of an expression: a text, a number or a truth value."""
        target = {"context": self._context}
        answer = await self._ask("script.evaluate", expression=script, target=target, awaitPromise=True)
        assert answer["type"] == "success", answer
        return answer["result"].get("value")

    async def wait_text(self, selector: str, text: str) -> None:
        """Wait until an element has this text in it."""
        shown = f"(document.querySelector({json.dumps(selector)})?.textContent ?? '').includes({json.dumps(text)})"
        await wait_until(lambda: self.run(shown), what=f"{selector} shows {text!r}", deadline_s=START_S)

    async def _ask(self, method: str, **parameters: Any) -> Any:
        number = next(self._numbers)
        await self._socket.send_json({"id": number, "method": method, "params": parameters})
        while True:
            answer = await self._socket.receive_json()
            if answer.get("method") == "log.entryAdded" and answer["params"]["level"] == "error":
                self.errors.append(answer["params"]["text"])
            if answer.get("id") == number:
                assert answer["type"] == "success", answer
                return answer["result"]


@contextlib.asynccontextmanager
async def open_firefox(profile: Path) -> AsyncIterator[Tab]:
    """Run Firefox for the time of a block, with an empty directory for its data."""
    settings = [f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in _SETTINGS.items()]
    (profile / "user.js").write_text("".join(settings))
    arguments = ("--headless", "--no-remote", "--profile", str(profile), "--remote-debugging-port", "0")
    environment = {**os.environ, "HOME": str(profile)}  # As root, it rejects another user's, as in GitHub's containers.
    process = await asyncio.create_subprocess_exec(
        firefox(), *arguments, env=environment, stderr=asyncio.subprocess.PIPE, start_new_session=True
    )
    try:
        async with asyncio.timeout(START_S):
            address = await _read_address(process)
        async with ClientSession() as session, session.ws_connect(f"{address}/session", max_msg_size=0) as socket:
            tab = Tab(socket)
            await tab.begin()
            yield tab
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # some packages start Firefox from a script, which would die alone
        await process.communicate()


async def _read_address(process: asyncio.subprocess.Process) -> str:
    assert process.stderr is not None
    lines = []
    async for line in process.stderr:
        lines.append(line.decode(errors="replace"))
        if found := re.search(rb"WebDriver BiDi listening on (ws://\S+)", line):
            return found[1].decode()
    raise AssertionError(f"Firefox ended: {''.join(lines[-20:])}")
