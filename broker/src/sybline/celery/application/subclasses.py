"""Extends an object of Celery with a subclass of whichever class the application has chosen for it."""

from functools import cache
from typing import Any, SupportsIndex


class Extension:
    """The base of a mixin for `extend`."""

    @property
    def _inherited(self) -> Any:
        return super()

    def __reduce_ex__(self, protocol: SupportsIndex) -> Any:
        """Name the original class, because pickle cannot import the subclass."""
        function, arguments, *rest = self._inherited.__reduce_ex__(protocol)
        original = type(self).__bases__[-1]
        return function, tuple(original if each is type(self) else each for each in arguments), *rest


def extend(target: Any, mixin: type[Extension]) -> Any:
    """Put a mixin before the class of an object, and return the object."""
    target.__class__ = subclass(mixin, target.__class__)
    return target


@cache
def subclass(mixin: Any, base: Any) -> Any:
    """Return a class that has a mixin before `base`."""
    if issubclass(base, mixin):
        return base
    return type(base.__name__, (mixin, base), {"__module__": base.__module__})
