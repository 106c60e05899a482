"""Notifies patients by Web Push and email that the portal has an update, without revealing what it is."""
