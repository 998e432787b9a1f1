"""Replays the log entries that follow a gap, which `sybline recover` has filled (C-12)."""
