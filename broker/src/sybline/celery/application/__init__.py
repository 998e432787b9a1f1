"""What `setup` adds to an application: `sending.py` for senders, and `consuming.py` for workers."""
