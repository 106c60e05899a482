"""The files that the agreements application reads and writes."""
