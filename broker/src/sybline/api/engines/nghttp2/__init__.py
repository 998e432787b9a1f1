"""gRPC on the event loop. libnghttp2 handles HTTP/2; this package adds the gRPC protocol and limits (ADR-0023).

server       the engine
connection   keepalive, ping policy, GOAWAY and flood limits
stream       one call: messages, flow control, deadline, status and cancellation
session      the only caller of the library
"""
