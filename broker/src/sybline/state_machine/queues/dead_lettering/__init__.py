"""Dead-lettering: routing, retries when a target queue is full, and redrive."""
