"""The files that the timestamps application reads and writes."""
