"""The SMART Health Cards format: reading, verifying and signing. Nothing here uses the network or a database."""
