"""Federated queries: institutions share counts, and records stay with them."""
