"""Reads streams. A read needs no lease, and so no log entry (ADR-0032)."""
