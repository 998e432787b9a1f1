"""Admits the publishes, leases and acks of all connections, and multiplexes them into a few log entries (ADR-0015).

It is protocol-agnostic and callback-driven. An adapter parses and authenticates a request, calls this package, and
encodes the outcome.
"""
