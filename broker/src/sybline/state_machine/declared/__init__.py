"""Interprets queue declarations, their arguments and policy keys.

Apply uses these rules, so a change needs a named rule in `versions.py`. They import nothing of the state, so adapters,
definitions files and the operator can validate with them.
"""
