"""MQ.MQEndpoints, the frozen unary API of the original Sybline."""
