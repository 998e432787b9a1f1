"""What `setup` does: `installation.py` adds `senders/` to every process, and `workers/` to each worker."""
