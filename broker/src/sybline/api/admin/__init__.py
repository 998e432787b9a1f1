"""The administration services: sybline.v1.Admin, Queues and Accounts."""
