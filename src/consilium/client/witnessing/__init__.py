"""Checkpoints, witness policies, RFC 3161 timestamps, and the verification of receipts under a policy."""
