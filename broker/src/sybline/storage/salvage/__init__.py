"""What a start does with a damaged log or checkpoint (ADR-0035)."""
