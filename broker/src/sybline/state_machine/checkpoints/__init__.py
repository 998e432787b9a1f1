"""Encodes the state: as pages for checkpoints, and as slices that members compare."""
