"""Key rotation on a running node, and expiry warnings."""
