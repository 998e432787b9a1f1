"""Moves messages between the queues of two brokers, each RabbitMQ or Sybline, from a separate process (ADR-0027)."""
