"""Prescriptions that can be dispensed only once, at any pharmacy in the network."""
