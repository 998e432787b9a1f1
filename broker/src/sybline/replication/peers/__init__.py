"""The connections between members.

`transport` listens, dials and keeps one `peer_connection` for each peer, which begins with a `handshake`.
`peer_directory` knows which peers there are, and which members may connect.
"""
