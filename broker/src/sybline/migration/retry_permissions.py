"""Finds Celery users who lack the permission to retry tasks after a migration.

Celery retries a task by republishing it to the exchange that it came from, and moving a task can change that exchange.
"""

import contextlib
import threading
import time
from collections.abc import Iterable
from typing import Final

from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import AccessDeniedError, ManagementApi, UserPermissions
from sybline.state_machine.patterns.matcher import search

_CACHED_S: Final = 5.0
_matching: Final = threading.Lock()  # The cache of compiled expressions is not thread-safe.


class RetryPermissions:
    """Checks that the users of a target virtual host may republish moved Celery tasks."""

    def __init__(self, api: ManagementApi, vhost: str) -> None:
        self._api, self._vhost = api, vhost
        self._users: list[UserPermissions] = []
        self._due_s = 0.0

    def explain_denied_retries(self, queue: str, replaced: Iterable[tuple[str, str]]) -> str:
        """Return an error text if a user could not retry this queue's tasks after the move, otherwise "".

        `replaced` has the tasks' (exchange before the move, exchange after the move) pairs.
        """
        for old, new in replaced:
            try:
                users = self._list_users()
            except InvalidDefinitions as error:
                return f"the permissions that Celery needs for retries cannot be checked; {error}"
            if denied := [each.user for each in users if _would_deny_retries(each, queue, old, new)]:
                return (
                    f"Celery would lose the tasks that it retries; at the target, let {', '.join(denied)} "
                    f"write to the exchange {new}"
                )
        return ""

    def _list_users(self) -> list[UserPermissions]:
        if time.monotonic() >= self._due_s:
            # Only administrators may list them. For others, the report's notice about the exchange has to do.
            with contextlib.suppress(AccessDeniedError):
                self._users = self._api.fetch_permissions(self._vhost)
            self._due_s = time.monotonic() + _CACHED_S
        return self._users


def _would_deny_retries(user: UserPermissions, queue: str, old: str, new: str) -> bool:
    read, write = user.read or "^$", user.write or "^$"
    try:
        with _matching:
            return search(read, queue) and search(write, old) and not search(write, new)
    except ValueError:
        return False  # Sybline does not support the expression, so no worker has used it there.
