"""Extends the classes that Celery lets an application replace, whichever the application has chosen."""

from functools import cache
from typing import Any, SupportsIndex

from celery.utils.imports import symbol_by_name


@cache
def with_mixin(chosen: type | str, mixin: type) -> Any:
    """Return a subclass of a class, which may be given by its name, or the class itself if it has the mixin."""
    base = symbol_by_name(chosen)
    return base if issubclass(base, mixin) else type(base.__name__, (mixin, base), {"__module__": base.__module__})


class Extension:
    """The base of a mixin for `extend` or `with_mixin`."""

    @property
    def _inherited(self) -> Any:
        return super()

    def __reduce_ex__(self, protocol: SupportsIndex) -> Any:
        """Name the original class, because pickle cannot import the subclass."""
        function, arguments, *rest = self._inherited.__reduce_ex__(protocol)
        original = type(self).__bases__[-1]
        return function, tuple(original if each is type(self) else each for each in arguments), *rest


def extend(target: Any, mixin: type) -> Any:
    """Put an `Extension` before the class of an object, and return the object."""
    target.__class__ = with_mixin(target.__class__, mixin)
    return target
