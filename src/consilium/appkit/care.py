"""Give the institution's staff a care relationship with a patient whom an application has booked or checked in.

    care.note(transaction, patient, encounter["id"], Care("visit", now_ms, creators=(receptionist,)), now_ms)

The name is the `id` under which the application files the Appointment or Encounter. Passing None as the care cancels
the relationship. `Care` and `note` are those of `database.care_relationships`.
"""

from __future__ import annotations

from typing import Final

from consilium.database.care_relationships import Care, note

STORE: Final = "consilium.database.care_relationships"
"""The module to list in the `after` of a `StoreSchema` whose transactions call `note`."""

__all__ = ["STORE", "Care", "note"]
