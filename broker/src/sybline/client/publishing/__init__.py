"""Publishing over gRPC: options, frames, and the stream that confirms them."""
