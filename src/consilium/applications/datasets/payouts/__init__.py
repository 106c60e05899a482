"""Pay patients their share of a dataset's price as vouchers that they find in the portal."""
