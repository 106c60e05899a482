"""Prescriptions that are filled once, at any pharmacy of the network."""
