"""The error that the scaler reports for an unknown backlog. Reporting 0 instead would scale the consumers down."""

import grpc


class ScalerError(Exception):
    """An error returned to KEDA as a gRPC status code and message."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code
