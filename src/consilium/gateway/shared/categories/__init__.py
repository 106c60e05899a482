"""Classify stored records again when their sources change, and protect the parts of relabelled records."""
