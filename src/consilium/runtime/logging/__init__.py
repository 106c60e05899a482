"""Structured logging: set-up, console format, the writer thread and throttling."""
