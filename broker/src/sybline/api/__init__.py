"""The client API: dispatch, authentication, validation and errors, shared by gRPC and REST.

The subpackages `legacy`, `streams` and `admin` implement the services. They do not import each other.
"""
