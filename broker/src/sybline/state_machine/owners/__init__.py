"""The queues and users that a controller manages, such as the operator."""
