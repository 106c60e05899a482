"""The files that the messages application reads and writes."""
