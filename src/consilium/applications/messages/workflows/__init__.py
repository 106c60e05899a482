"""Tasks of the messages application that combine its client, formats and database."""
