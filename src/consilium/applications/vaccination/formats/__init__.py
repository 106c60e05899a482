"""Readers and writers of the files that the application exchanges."""
