"""Generate the manual's tables and pictures, and build its site."""
