"""How the operator reads the Secret of the first administrator."""

import base64

from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.observe import read_credentials


def test_line_breaks_are_stripped_from_username_and_password() -> None:
    data = {
        key: base64.b64encode(text).decode() for key, text in {"username": b"shop\n", "password": b"s3cret\n"}.items()
    }
    assert read_credentials({"data": data}) == Credentials("shop", "s3cret")
