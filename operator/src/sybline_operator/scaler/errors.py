"""The scaler's only way to say that it does not know a backlog. Reporting 0 instead would stop the consumers."""

import grpc


class ScalerError(Exception):
    """A call fails with this status, and KEDA logs the text."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code
