"""Short-lived state that an institution's gateways share through the database, and the upkeep of expiring rows."""
