"""gRPC connections to a cluster: addresses, channels, logins, and failover between members."""
