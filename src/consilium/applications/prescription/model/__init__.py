"""The application's off-chain values and rules."""
