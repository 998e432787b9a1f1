"""RabbitMQ's management HTTP API, as an adapter: it has no permission or rule of its own (docs/management-api.md).

Statistics are never made up: a field for which a member has no measurement is omitted.
"""
