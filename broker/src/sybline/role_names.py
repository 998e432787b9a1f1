"""The names of roles that members, commands and the operator agree on."""

from typing import Final

ROLE_PREFIX: Final = "role:"  # Marks an access list entry that names a role.


def own_role(username: str) -> str:
    """Return the name of the role that holds the permissions of just this user."""
    return f"user.{username}"
