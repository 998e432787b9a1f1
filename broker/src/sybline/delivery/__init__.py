"""Admits the publishes, leases and acks of all connections, and multiplexes them into a few log entries (ADR-0015).

It knows no protocol and runs on callbacks. An adapter parses and authenticates a request, calls this package, and
encodes the outcome.
"""
