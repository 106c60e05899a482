"""Block and snapshot synchronisation, both fetching and serving."""
