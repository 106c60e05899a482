"""Timestamps for any file: one transaction anchors salted hashes, and each file gets an offline proof."""
