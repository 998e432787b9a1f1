"""gRPC on the event loop. HTTP/2 is libnghttp2's; this package adds gRPC's layer and the limits (ADR-0023).

server       accepts connections and finds handlers
connection   keepalive, ping policy, age, GOAWAY and flood limits
stream       one call: messages, flow control, deadline, status and cancellation
session      the only caller of the library
wire         the socket and TLS
"""
