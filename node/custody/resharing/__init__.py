"""Repair and re-share compartment keys, and hand over what custodians need to enforce consent conditions."""
