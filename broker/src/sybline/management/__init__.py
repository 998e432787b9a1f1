"""RabbitMQ's management HTTP API, as an adapter: it has no permission or rule of its own (docs/management-api.md).

Every figure is measured. A field that a member does not know is left out.
"""
