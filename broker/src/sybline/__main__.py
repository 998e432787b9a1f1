"""The entry point of the `sybline` command and of `python -m sybline`."""

import atexit
import gc
import sys

from sybline.cli.main import main

atexit.register(gc.freeze)  # The interpreter's last collections would take a fifth of a short command's time.

if __name__ == "__main__":
    sys.exit(main())
