"""Linking two accounts of the same patient: the link document, and how denials carry over between them."""
