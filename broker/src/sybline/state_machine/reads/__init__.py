"""Read-only queries of the state, for other packages."""
