"""The HTTP server behind the stubs of other services."""

import ssl
import sys
from http.server import ThreadingHTTPServer


class StubServer(ThreadingHTTPServer):
    """Its clients may disconnect at any time."""

    def handle_error(self, request: object, client_address: object) -> None:
        """A handler can outlive its test. Printing to that test's closed capture would fail the next one."""
        if not isinstance(sys.exception(), ConnectionError | ssl.SSLError):
            super().handle_error(request, client_address)
