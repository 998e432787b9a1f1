"""Registers `sybline://` with kombu where Python reads no `.pth` files, as after `pip install --target`.

kombu has no entry point group for transports, but it imports third-party serializers through one. This module is
declared as a dummy serializer, and registers the transport when imported. It must stay quick to import: every program
with kombu imports it, whichever broker it uses. `_sybline_kombu.py` covers programs that load no serializers.
"""

# The transport imports this module only when it connects. By then OpenTelemetry may have registered a fork hook that
# uses a thread pool. Unless this module's own hook precedes that one, each forked process deadlocks.
import concurrent.futures.thread  # noqa: F401
from typing import Final

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["sybline"] = "sybline.celery.transport:Transport"

# Encoder, decoder, content type and encoding: a serializer that no message can use.
NO_SERIALIZER: Final = (None, None, "application/x-sybline", "binary")
