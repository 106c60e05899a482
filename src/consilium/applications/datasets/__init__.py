"""Data sharing under agreed terms of use, consent and price."""
