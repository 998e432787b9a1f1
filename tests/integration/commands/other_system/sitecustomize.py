"""Makes a Python process on Linux look like one on macOS, as far as the broker can tell; for PYTHONPATH.

Python imports a module of this name when it starts.
"""

import fcntl
import io
import os
import resource
import subprocess  # noqa: F401 - if imported later, it would start processes as on macOS
import sys
import sysconfig
import time
import urllib.request  # noqa: F401 - if imported later, it would need a module that only macOS has

sysconfig.get_config_vars()  # it reads the platform at its first call
MISSING = {
    os: (
        "O_DIRECT",
        "copy_file_range",
        "eventfd",
        "fdatasync",
        "memfd_create",
        "pidfd_open",
        "posix_fadvise",
        "posix_fallocate",
        "sched_getaffinity",
        "sched_setaffinity",
        "splice",
    ),
    time: ("CLOCK_BOOTTIME",),
}
OPEN_FILES_MAX = 10_240

for module, names in MISSING.items():
    for name in names:
        if hasattr(module, name):
            delattr(module, name)
os.process_cpu_count = os.cpu_count  # of Python 3.13: without `sched_getaffinity`, both are the same
fcntl.F_FULLFSYNC = fcntl.F_GETFD  # an operation that takes no argument and always succeeds
sys.platform = "darwin"


def hiding(function):
    """Return a function that finds no file of /proc and /sys."""

    def call(path=".", *arguments, **more):
        if isinstance(path, (str, os.PathLike)) and os.fspath(path).startswith(("/proc/", "/sys/")):
            raise FileNotFoundError(2, "No such file or directory", os.fspath(path))
        return function(path, *arguments, **more)

    return call


for module, name in ((io, "open"), (os, "open"), (os, "readlink"), (os, "listdir"), (os, "scandir"), (os, "stat")):
    setattr(module, name, hiding(getattr(module, name)))

_get, _set = resource.getrlimit, resource.setrlimit


def getrlimit(kind):
    """Return no highest limit, as macOS does."""
    return (_get(kind)[0], sys.maxsize) if kind == resource.RLIMIT_NOFILE else _get(kind)


def setrlimit(kind, limits):
    """Refuse more than OPEN_MAX, although there is no highest limit."""
    if kind == resource.RLIMIT_NOFILE:
        if limits[0] > OPEN_FILES_MAX:
            raise ValueError("current limit exceeds maximum limit")
        limits = (limits[0], _get(kind)[1])
    _set(kind, limits)


resource.getrlimit, resource.setrlimit = getrlimit, setrlimit
