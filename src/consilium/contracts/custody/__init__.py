"""Re-sharing of compartment keys, and the custodians to which it may move them."""
