"""Registers `sybline://` with kombu where Python reads no `.pth` files, as after `pip install --target`.

kombu has no entry points for transports. But whenever its serializers load, it also loads those of other packages. So
this module poses as one of them, and registers a transport instead. It must stay quick to import: every program with
kombu imports it, whichever broker it uses. `_sybline_kombu.py` covers programs that load no serializers.
"""

from typing import Final

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["sybline"] = "sybline.celery.transport:Transport"

# Encoder, decoder, content type and encoding: a serializer that no message can use.
NO_SERIALIZER: Final = (None, None, "application/x-sybline", "binary")
