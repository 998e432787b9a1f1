"""Offline operations on the data directory of a stopped member: inspection, and recovery from quorum loss."""
