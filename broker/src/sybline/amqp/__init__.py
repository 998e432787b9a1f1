"""The AMQP 0-9-1 adapter: it parses, authenticates, calls `delivery` and encodes, and has no delivery rule (ADR-0021).

server ► connection (handshake, wire, intake) ► channel ─┬► content ► publisher ► the multiplexer
                                                         ├► consuming, acks ► a Consumer ► sender ► wire
                                                         └► queues, exchanges ► the gate
"""
