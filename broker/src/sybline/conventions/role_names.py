"""Role naming conventions shared by the broker, the CLI and the operator."""

from typing import Final

ROLE_PREFIX: Final = "role:"  # Marks an access list entry that names a role.


def per_user_role_name(username: str, vhost: str = "") -> str:
    """Return the name of the role that holds the permissions of just this user in a virtual host.

    `vhost` is empty for the default one. A user name has no `/`, so two users never share a role.
    """
    return f"user.{username}/{vhost}" if vhost else f"user.{username}"


def is_personal_role(role: str, username: str) -> bool:
    """Return whether a role is named after a user, in any virtual host."""
    return role.partition("/")[0] == per_user_role_name(username)
