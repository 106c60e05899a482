"""The files that the directory application reads and writes."""
