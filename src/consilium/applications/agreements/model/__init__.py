"""Pure values and rules of the agreements application."""
