"""The server side of the work pages of the billing clerk and the payer's reviewer."""
