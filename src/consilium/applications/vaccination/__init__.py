"""Vaccination certificates that verify offline and disclose only chosen fields."""
