"""Files that may be replaced while a member runs. The last good content stays in use until a new one is good, too.

Contents are compared, not times. That notices every way to replace a file, also the symlink that Kubernetes swaps for a
ConfigMap or a Secret. `check` runs in a thread, one at a time. `made` may be read from any thread. Logs nothing.
"""

from collections.abc import Callable
from typing import Generic, TypeVar

Content = TypeVar("Content")
Made = TypeVar("Made")


class BadContent(Exception):
    """The files cannot be used. The text names the file and the reason."""


class WatchedFiles(Generic[Content, Made]):
    """Reads files, makes an object of their content, and replaces it when the files change.

    Call `load` or `adopt` before anything else.
    """

    def __init__(
        self, read: Callable[[], Content], make: Callable[[Content], Made], on_refused: Callable[[BadContent], None]
    ) -> None:
        """`read` and `make` raise BadContent. `on_refused` is called with each new reason for a refusal."""
        self._read = read
        self._make = make
        self._on_refused = on_refused
        self._made: Made | None = None
        self._used: Content | None = None  # the content that `made` was made of
        self.refusal: BadContent | None = None  # why the present content of the files is not in use
        self.replaced = 0  # how often new content came into use
        self.refused = 0  # how often there was a new reason for a refusal

    @property
    def made(self) -> Made:
        """Return the object that was made of the last good content."""
        assert self._made is not None
        return self._made

    def load(self) -> None:
        """Read the files and use their content.

        Raises:
            BadContent: the content cannot be used.
        """
        content = self._read()
        self.adopt(content, self._make(content))

    def adopt(self, content: Content, made: Made) -> None:
        """Use an object that the caller has made of this content."""
        self._made, self._used, self.refusal = made, content, None

    def check(self) -> bool:
        """Read the files, use their content if it is new and good, and return whether it was."""
        try:
            content = self._read()
        except BadContent as error:
            self._refuse(error)
            return False
        # Refused content is tried again each time: the reason may be the clock or another file, and may pass.
        is_open = self.refusal is not None or content != self._used
        return is_open and self._try(content)

    def _try(self, content: Content) -> bool:
        """Use a content if the files still have it afterwards. Otherwise the next check sees the whole change."""
        try:
            made = self._make(content)
        except BadContent as error:
            if self._is_still(content):
                self._refuse(error)
            return False
        if not self._is_still(content):
            return False
        self.adopt(content, made)
        self.replaced += 1
        return True

    def _is_still(self, content: Content) -> bool:
        try:
            return self._read() == content
        except BadContent:
            return False

    def _refuse(self, error: BadContent) -> None:
        if self.refusal is not None and str(error) == str(self.refusal):
            return
        self.refusal = error
        self.refused += 1
        self._on_refused(error)
