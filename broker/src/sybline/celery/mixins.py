"""Extends the classes that Celery lets an application replace, whichever the application has chosen."""

from typing import Any

from celery.utils.imports import symbol_by_name


def with_mixin(chosen: type | str, mixin: type) -> Any:
    """Return a subclass of a class, which may be given by its name, or the class itself if it has the mixin."""
    base = symbol_by_name(chosen)
    return base if issubclass(base, mixin) else type(base.__name__, (mixin, base), {})
