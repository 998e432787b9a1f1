"""Cancels jobs, and remembers that for as long as one of their retries or links can arrive (F-27, ADR-0081)."""
