"""TLS for all listeners: certificate files are validated before use, and reloaded while the member runs.

`files` reads the files and `certificates` parses them. `material` builds contexts and runs a test handshake. `store`
keeps the last valid material for clients or for peers, `peers` and `grpc_credentials` pass it to the listeners, and
`member_tls` combines these parts. `issuing` creates a CA and certificates for local use. Logins with a
client certificate are handled in `auth`.
"""
