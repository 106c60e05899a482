"""Deterministic generators of synthetic patients."""
