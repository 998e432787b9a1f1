"""What `setup` adds to an application. `installation.py` adds `sending.py` to senders and `consuming.py` to workers."""
