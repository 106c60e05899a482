"""The identity of an item that a background job has listed. Importing this module does not import SQLAlchemy."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from consilium.database.keys import PatientRef


class ItemId(NamedTuple):
    """What identifies an item, and whose erasure deletes its failure: an account, or a patient column's value."""

    key: bytes | str | int
    patient: bytes | None = None
    patient_ref: PatientRef | None = None
