"""Imports every module of a package, because commands import most of theirs lazily. Further arguments are left out."""

import pkgutil
import sys
from importlib import import_module

package, *left_out = sys.argv[1:]
for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
    if not module.name.startswith(tuple(left_out)):
        import_module(module.name)
