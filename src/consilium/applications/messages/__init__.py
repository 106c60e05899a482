"""Secure messages between patients and care teams, with attachments, refill requests and health tips."""
