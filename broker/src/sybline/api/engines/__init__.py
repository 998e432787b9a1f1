"""The two engines that serve gRPC on the client port, behind one interface (ADR-0023)."""
