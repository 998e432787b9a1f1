"""Reads a setting for each call of a task. No value is kept, because an application may change it at any time."""

from typing import Any

_spellings: dict[tuple[str | None, str], tuple[str, ...]] = {}  # By namespace and name.


def read_setting(app: Any, name: str) -> Any:
    """Return `app.conf[name]`. Celery's own lookup raises and catches a KeyError for each spelling in each source."""
    conf = app.conf
    if (keys := _spellings.get((conf.prefix, name))) is None:
        keys = _spellings[conf.prefix, name] = tuple(dict.fromkeys(conf._to_keys(name)))
    for source in conf.maps:
        for key in keys:
            if key in source:
                return source[key]
    return conf[name]  # This loads the configuration.
