"""What `setup` adds to a worker. `consuming.py` extends the consumer of Celery."""
