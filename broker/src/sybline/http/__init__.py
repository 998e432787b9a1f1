"""The HTTP listener, and its health and metrics endpoints."""
