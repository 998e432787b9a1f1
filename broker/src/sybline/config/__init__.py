"""The settings of one member, read from a file, the environment and the command line, and validated before startup.

`settings` is the schema, and `keys` lists it by name. `sources` collects raw values, `validation` checks settings
against each other, and `loader` combines them. `reload` applies changes while a member runs. `compat` supports the
names and paths of earlier releases.
"""

from sybline.config.keys import KEYS
from sybline.config.loader import LoadedSettings, load_settings, validate_settings_tree
from sybline.config.problems import ConfigError
from sybline.config.settings import Settings
from sybline.config.values import read_secret_text

__all__ = [
    "KEYS",
    "ConfigError",
    "LoadedSettings",
    "Settings",
    "load_settings",
    "read_secret_text",
    "validate_settings_tree",
]
