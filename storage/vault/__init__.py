"""The vault, which stores encrypted envelopes on disk or in an S3-compatible object store."""
