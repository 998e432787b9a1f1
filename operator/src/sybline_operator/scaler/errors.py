"""The error that the scaler reports for an unknown backlog. Reporting 0 instead would scale the consumers down."""

import grpc


class ScalerError(Exception):
    """A call fails with this status, and KEDA logs the text."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code
