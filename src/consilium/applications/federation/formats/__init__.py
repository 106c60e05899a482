"""The files that the federation application reads and writes."""
