"""The headers of periodic jobs, as docs/reference/schedules.md has them."""


def occurrence(due_ms, next_ms=0, *, name="nightly", catch_up=False, **others):
    """Return the headers of one occurrence, as texts."""
    values = {"schedule": name, "due": due_ms, "next": next_ms, "catch-up": catch_up} | others
    return {f"x-sybline-{key}": str(value) for key, value in values.items()}
