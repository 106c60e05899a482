"""Commands that run and configure the gateway."""
