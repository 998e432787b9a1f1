"""Watches files that may be replaced while a member runs. The last valid content stays in use while they are invalid.

Contents are compared, not timestamps, which also detects the symlink swap that Kubernetes uses for a ConfigMap or a
Secret. `reload_if_changed` runs in a thread, one call at a time. Any thread may read `current`. Nothing is logged here.
"""

from collections.abc import Callable


class InvalidContentError(Exception):
    """The watched files are unreadable or invalid. The error message names the file and the reason."""


class WatchedFiles[Content, Made]:
    """Builds an object from the content of files, and rebuilds it when they change.

    Call `load` or `set_current` before anything else.
    """

    def __init__(
        self,
        read: Callable[[], Content],
        make: Callable[[Content], Made],
        on_refused: Callable[[InvalidContentError], None],
    ) -> None:
        """`read` and `make` raise InvalidContentError. `on_refused` is called once for each new error."""
        self._read = read
        self._make = make
        self._on_refused = on_refused
        self._made: Made | None = None
        self._used: Content | None = None  # The content from which `made` was built.
        self.refusal: InvalidContentError | None = None  # Why the current content was rejected.
        self.successful_reloads = 0  # The number of successful reloads.
        self.failed_reloads = 0  # The number of distinct rejections.

    @property
    def current(self) -> Made:
        """Return the object that was built from the last valid content."""
        assert self._made is not None
        return self._made

    def load(self) -> None:
        """Read the files and use their content.

        Raises:
            InvalidContentError: the content cannot be used.
        """
        content = self._read()
        self.set_current(content, self._make(content))

    def set_current(self, content: Content, made: Made) -> None:
        """Make `made` the current object, given the file `content` from which the caller has built it."""
        self._made, self._used, self.refusal = made, content, None

    def reload_if_changed(self) -> bool:
        """Read the files, apply their content if it is new and valid, and return whether it was applied."""
        try:
            content = self._read()
        except InvalidContentError as error:
            self._reject(error)
            return False
        # Rejected content is retried, because the cause may be transient, such as the clock or another file.
        is_open = self.refusal is not None or content != self._used
        return is_open and self._try_apply(content)

    def _try_apply(self, content: Content) -> bool:
        """Build the current object from `content`, and return whether it was replaced.

        If the files changed again meanwhile, `content` may be a partial update. It is ignored, and the next poll reads
        the files again.
        """
        try:
            made = self._make(content)
        except InvalidContentError as error:
            if self._is_unchanged(content):
                self._reject(error)
            return False
        if not self._is_unchanged(content):
            return False
        self.set_current(content, made)
        self.successful_reloads += 1
        return True

    def _is_unchanged(self, content: Content) -> bool:
        try:
            return self._read() == content
        except InvalidContentError:
            return False

    def _reject(self, error: InvalidContentError) -> None:
        if self.refusal is not None and str(error) == str(self.refusal):
            return
        self.refusal = error
        self.failed_reloads += 1
        self._on_refused(error)
