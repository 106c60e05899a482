"""Tasks that combine the application's client, file formats and local store."""
