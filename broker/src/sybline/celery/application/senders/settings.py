"""Reads a setting for each call of a task. No value is kept, because an application may change it at any time."""

from typing import Any, Final

from celery import VERSION

# Before 5.7, Celery prefers the spelling with the namespace in any source, even to a value that was set later.
_PREFERS_SPELLING: Final = VERSION[:2] < (5, 7)
_spellings: dict[tuple[str | None, str], tuple[str, ...]] = {}  # By namespace and name.


def read_setting(app: Any, name: str) -> Any:
    """Return `app.conf[name]`. Celery's own lookup raises and catches a KeyError for each spelling in each source."""
    if not app.configured:
        return app.conf[name]  # This loads the configuration.
    conf = app.conf
    if (keys := _spellings.get((conf.prefix, name))) is None:
        keys = _spellings[conf.prefix, name] = tuple(dict.fromkeys(conf._to_keys(name)))
    for tried in zip(keys) if _PREFERS_SPELLING else (keys,):
        for source in conf.maps:
            for key in tried:
                if key in source:
                    return source[key]
    return conf[name]
