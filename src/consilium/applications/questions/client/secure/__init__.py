"""An institution's part in secure aggregation, and the reports on its results."""
