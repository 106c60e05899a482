"""Ways to submit transactions: in batches, atomically, or as a dry run."""
