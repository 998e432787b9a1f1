"""AMQP's queues, exchanges, bindings and messages, for the two adapters that have them: `amqp` and `management`."""
