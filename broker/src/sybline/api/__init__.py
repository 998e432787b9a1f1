"""The gRPC adapter: the server, its dispatch, and the methods, which REST calls too.

The subpackages `legacy`, `messaging` and `admin` implement the services. They do not import each other.
"""
