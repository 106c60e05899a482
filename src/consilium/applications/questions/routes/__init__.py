"""The HTTP routes of federated queries, for researchers and data stewards."""
