"""Older parts of the log that queues still need: their files (`cold_file`), and their compaction (`cold_store`)."""
