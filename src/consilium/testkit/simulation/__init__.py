"""A simulator that runs real nodes, gateways, databases and applications in one process.

An application declares its part in `tests/simulation.py` with the names in `declarations`, `world` and `model`.
See docs/internals/simulation.md.
"""
