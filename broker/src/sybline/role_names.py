"""The name of a user's own role, which members, commands and the operator agree on."""


def own_role(username: str) -> str:
    """Return the name of the role that holds the permissions of just this user."""
    return f"user.{username}"
