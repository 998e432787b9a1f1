"""The encodings of message metadata: headers, routing and sizes."""
