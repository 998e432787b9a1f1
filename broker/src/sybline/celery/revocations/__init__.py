"""Keeps revocations in a stream, so that they reach workers that start later (ADR-0067)."""
