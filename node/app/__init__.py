"""Wiring, start-up and supervision of the node process."""
