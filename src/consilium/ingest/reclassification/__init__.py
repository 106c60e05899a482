"""Protect the stored records that have become sensitive, for example because their order arrived later."""
