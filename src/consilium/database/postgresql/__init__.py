"""The parts of `PostgresqlBackend` that handle a failover. They need the optional driver, so import them lazily."""
