"""Wiring and start-up of the gateway's processes."""
