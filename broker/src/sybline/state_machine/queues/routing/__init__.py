"""Routing of messages to queues: routing keys, exchanges and bindings."""
