"""Startup handling of a damaged log or checkpoint (ADR-0035)."""
