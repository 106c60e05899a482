"""The message types (MSH-9) that the reader converts, grouped by the meaning of their orders."""

from __future__ import annotations

from typing import Final

RESULTS: Final = frozenset({"ORU", "OUL", "ORF"})
ORDERS: Final = frozenset({"ORM", "OML", "OMG", "OMI", "OMP", "RDE"})
TREATMENTS: Final = frozenset({"RDS", "RAS"})
VACCINATIONS: Final = frozenset({"VXU", "VXR", "RSP"})
CONVERTED: Final = (
    RESULTS | ORDERS | TREATMENTS | VACCINATIONS | {"ADT", "MDM", "SIU", "BAR", "DFT", "REF", "PPR"}
)
"""Billing messages and problem lists are converted for their diagnoses, allergies and procedures."""
SUPPORTED: Final = CONVERTED - {"BAR", "DFT"}
"""The types that MLLP accepts by default. Accepting a billing message would suggest that its charges were booked."""
