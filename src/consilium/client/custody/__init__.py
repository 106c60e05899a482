"""Exchanges of envelopes and key shares with several custodians."""
