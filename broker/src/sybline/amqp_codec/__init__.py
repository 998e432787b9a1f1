"""The AMQP 0-9-1 wire format, with RabbitMQ's extensions. It is pure: bytes in, values out (ADR-0021)."""
