"""The RPCs that publish and consume: streaming (sybline.v1.Streams) and unary (sybline.v1.Messaging)."""
