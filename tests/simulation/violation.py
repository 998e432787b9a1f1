"""The exception that ends a run when an invariant is violated."""

PROVES_NOTHING = "proves nothing"  # the kind for a run that has not reached what its configuration is about


class Violation(BaseException):
    """An invariant is broken. A BaseException, so that no handler of the product takes it."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(f"{kind}: {text}")
        self.kind = kind
