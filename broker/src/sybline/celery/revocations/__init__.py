"""Turns Celery's revocations into cancellations in the broker, and reads those that 0.11.0 has stored (ADR-0067)."""
