"""The HTTP routes of research datasets, for researchers and data stewards."""
