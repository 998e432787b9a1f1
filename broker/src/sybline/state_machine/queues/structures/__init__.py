"""The data structures that hold a queue's messages. They validate nothing, so their mutations cannot fail."""
