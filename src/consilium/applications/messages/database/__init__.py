"""The tables of the messages application, and the transactions on them."""
