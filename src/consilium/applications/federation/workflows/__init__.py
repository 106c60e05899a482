"""Tasks of the federation application that combine its client, formats and database."""
