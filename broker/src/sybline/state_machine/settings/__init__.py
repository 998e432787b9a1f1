"""Cluster-wide settings, and the commands that change them."""
