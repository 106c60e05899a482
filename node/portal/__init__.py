"""Serves the web portal, in which patients view their records and manage consent."""
