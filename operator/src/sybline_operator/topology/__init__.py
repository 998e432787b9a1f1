"""Reconciles SyblineQueue and SyblineUser resources (ADR-0017)."""
