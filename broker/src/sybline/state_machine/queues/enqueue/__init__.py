"""Enqueuing of published messages, and overflow handling."""
