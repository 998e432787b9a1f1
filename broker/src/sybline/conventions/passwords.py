"""The rule for a password that a person chooses, at the command's prompt or in the console."""

from collections.abc import Callable
from typing import Final

_CHARACTERS_MIN: Final = 8


def check_typed_password(password: str, refusal: Callable[[str], Exception]) -> None:
    """Raise `refusal` for a short password. Members accept any, because programs bring theirs from other brokers."""
    if len(password) < _CHARACTERS_MIN:
        raise refusal(f"a new password must have at least {_CHARACTERS_MIN} characters; nothing was changed")
