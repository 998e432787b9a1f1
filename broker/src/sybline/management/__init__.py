"""An adapter for RabbitMQ's management HTTP API, which leaves all rules to the services (docs/management-api.md).

Statistics are never made up: a field for which a member has no measurement is omitted.
"""
