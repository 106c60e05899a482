"""The work that people do through the gateway, and the background jobs that support it."""
