"""Password hashes, tokens, the login throttle, role documents and the Redis session store."""
