"""The results of jobs: their table, and the rules that store, find and expire them (ADR-0081)."""
