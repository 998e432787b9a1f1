"""Streams: queues that keep their messages, for readers to read from any offset (ADR-0032)."""
