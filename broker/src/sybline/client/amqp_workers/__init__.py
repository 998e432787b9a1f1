"""What the AMQP connections of Celery and dramatiq share: failover, resending and resuming. It imports no gRPC."""
