"""Encodes the state as pages for checkpoints, and as digests for comparing replicas."""
