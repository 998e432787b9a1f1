"""Consuming over gRPC: the consumers, their messages, and the streams that carry deliveries and acks."""
