"""The AMQP 0-9-1 adapter: it parses, authenticates and encodes, and leaves all delivery logic to `delivery` (ADR-0021).

server ► connection (handshake, wire, intake) ► channel ─┬► content ► publisher ► the multiplexer
                                                         ├► consuming, acks ► a Consumer ► sender ► wire
                                                         └► queues, exchanges ► the gate
"""
