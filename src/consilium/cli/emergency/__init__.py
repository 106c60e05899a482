"""Commands for break-glass access and emergency summaries."""
