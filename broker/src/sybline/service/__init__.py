"""The member's services, which all adapters share: authentication, validation, declarations and error reasons.

It imports no gRPC. An error has the name of a status code, which each adapter translates.
"""
