"""Ledger queries and submissions that the application's client and commands build on."""
