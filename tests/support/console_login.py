"""A login to a console on a published or forwarded port, as a browser sends it."""

import http.client
import json
from contextlib import closing


def log_in_to_console(port: int, password: str) -> None:
    """Log in as the first administrator, or fail."""
    headers = {"Content-Type": "application/json", "Origin": f"http://localhost:{port}"}
    with closing(http.client.HTTPConnection("localhost", port, timeout=60)) as connection:
        connection.request("POST", "/api/login", json.dumps({"user": "sybline", "password": password}), headers)
        response = connection.getresponse()
        assert response.getheader("Set-Cookie"), (response.status, response.read())
