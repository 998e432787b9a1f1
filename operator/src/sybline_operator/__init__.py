"""The Kubernetes operator of Sybline, which reconciles SyblineCluster resources into running clusters."""
