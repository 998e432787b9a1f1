"""What `setup` adds to every process that sends tasks. `sending.py` extends the classes of Celery."""
