"""Tasks of the datasets application that combine its client, formats and database."""
