"""Online backups in a directory or in S3, and restoring from them (ADR-0018). Members never import this package."""
