"""Tasks of the agreements application that combine its client, formats and database."""
