"""The encodings of message metadata: headers, labels and sizes."""
