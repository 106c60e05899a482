"""The contracts for writing to a chart: bases for writing, orders, corrections and unconfirmed entries."""
