"""Build the wheel, the portal, the compiled extension and a signed release."""
