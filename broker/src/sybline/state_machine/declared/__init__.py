"""Interprets queue declarations, their arguments and policy keys.

The state machine depends on these rules, so changing one requires a new state version in `versions.py`. The modules do
not import the state, so protocol adapters, definitions files and the operator can validate with them.
"""
