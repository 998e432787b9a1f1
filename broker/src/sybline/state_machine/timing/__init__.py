"""The clock of the state, and the work that becomes due as it advances."""
