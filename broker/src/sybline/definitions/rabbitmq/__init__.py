"""Converts a RabbitMQ definitions export to Sybline definitions, and lists what it cannot carry over."""
