"""sybline.v1.Streams: streaming publish and consume."""
