"""Reconciles the resources that declare broker objects, such as queues, users and exchanges (ADR-0017)."""
