"""Repeats a publish that has timed out with its original numbers, so that it is stored once (T-2)."""
