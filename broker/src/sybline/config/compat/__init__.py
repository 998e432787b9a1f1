"""Compatibility with earlier releases: their environment variables, and the data paths that they used."""
