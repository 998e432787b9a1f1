"""What a job is, for every framework. It imports none of them, and does no I/O."""
