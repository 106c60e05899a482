"""Persistent storage for the chain, the vote log, envelopes and key shares."""
