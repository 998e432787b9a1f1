"""Finds damage in the files of a running member, and repairs it from memory and from the peers (ADR-0034)."""
