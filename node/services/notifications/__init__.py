"""Notifies patients by Web Push and email that the portal has news, without saying what the news is."""
