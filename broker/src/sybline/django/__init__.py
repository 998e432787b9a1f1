"""A backend for `django.tasks`, with the extra `sybline[django]`. Its tasks travel and run as those of `setup`."""

from sybline.django.backend import DummyBackend, ImmediateBackend, SyblineBackend

__all__ = ["DummyBackend", "ImmediateBackend", "SyblineBackend"]
