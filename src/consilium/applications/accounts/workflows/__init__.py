"""Workflows that combine the client's operations with the institution's database."""
