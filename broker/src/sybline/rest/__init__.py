"""The REST API, an adapter from HTTP and JSON to the methods of `api`."""
