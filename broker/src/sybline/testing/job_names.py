"""Keeps a wrong job name, which matches nothing, from making an assertion pass."""

import re
import warnings
from collections.abc import Callable, Iterable
from difflib import get_close_matches
from typing import Final

_PACKAGE: Final = re.compile("[.:]")  # The end of a name's package. taskiq writes `module:function`.


class JobNames:
    """The names that a test can mean."""

    def __init__(self) -> None:
        self.seen: set[str] = set()  # Those of the jobs that the test has sent or listed.
        self.registries: list[Callable[[], Iterable[str]]] = []  # Each lists an application's tasks or actors.

    def check(self, name: str, *, is_strict: bool = True, allows_foreign: bool = True) -> None:
        """Raise ValueError if a name is wrong. Warn if it is unknown, but may be that of another application's job.

        Without `is_strict`, only the short form of a known name is wrong. Without `allows_foreign`, any unknown one is.
        """
        if name in self.seen or any(name in read() for read in self.registries):
            return
        own = {each for read in self.registries for each in read()}
        known = sorted(own | self.seen)
        full = [each for each in known if each.endswith((f".{name}", f":{name}"))]
        similar = full or get_close_matches(name, known)
        text = f"no task or actor is named {name!r}" + (f"; did you mean {similar[0]!r}?" if similar else ".")
        text += " If it is another application's, add it to `sybline_vhost.known_names`."
        packages = {_PACKAGE.split(each)[0] for each in own} - {"celery"}
        is_own = _PACKAGE.split(name)[0] in packages if _PACKAGE.search(name) else bool(packages and similar)
        if full or (is_strict and is_own) or not allows_foreign:
            raise ValueError(text)
        if self.registries:
            warnings.warn(text, stacklevel=3)
