"""The result backend of `setup(app, results=…)`, which keeps results and counts chords in the cluster (ADR-0081)."""
