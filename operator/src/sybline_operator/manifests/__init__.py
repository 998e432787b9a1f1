"""Pure functions that build the Kubernetes objects of a cluster from its spec."""
