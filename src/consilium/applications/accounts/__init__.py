"""Payments between institutions, in currencies that an issuer backs."""
