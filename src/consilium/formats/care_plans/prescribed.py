"""Decide whether a plan may ask for a medicine, as `web/clinical/plan-medicines.ts` does.

For example, a plan says "Collect amlodipine". The patient is asked to do so only if someone has prescribed amlodipine,
and nobody has stopped or paused it since.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final, Literal

from consilium.formats.clinical.medications import MedicationGroup
from consilium.formats.clinical.substance_names import substance_key
from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import Concept

_ORDER_TYPES: Final = ("MedicationRequest", "MedicationStatement")
_VACCINE: Final = re.compile(r"/sid/cvx\||/atc\|J07|vaccin|impf", re.IGNORECASE)

PrescriptionState = Literal["prescribed", "ended", "absent"]


def prescription_state(
    groups: Sequence[MedicationGroup[ChartRecord]], wanted: Concept, is_wanted: Callable[[ChartRecord], bool]
) -> PrescriptionState:
    """Return what the medication list says about a plan's medicine."""
    keys = set(map(substance_key, wanted.names)) - {""}
    states = {
        _state_of(group)
        for group in groups
        if any(substance_key(record.name) in keys or is_wanted(record.entry) for record in group.records)
    }
    return "prescribed" if "prescribed" in states else "ended" if "ended" in states else "absent"


def is_vaccine(product: Resource) -> bool:
    """Return whether a CodeableConcept names a vaccine, which staff give without a prescription."""
    codes = (f"{system}|{code}" for system, code in values.codes(product))
    return any(map(_VACCINE.search, (*codes, *Concept.of(product).names)))


def _state_of(group: MedicationGroup[ChartRecord]) -> PrescriptionState:
    if group.stop or group.is_paused or (group.prohibitions and not group.shown):
        return "ended"
    orders = [
        record
        for record in group.records
        if record.type in _ORDER_TYPES and not (record.entry.is_patient_supplied or record.is_prohibition)
    ]
    # A pharmacy has dispensed a completed order in full, and the plan then reminds the patient of its renewal.
    is_renewable = bool(orders) and orders[0].type == "MedicationRequest" and orders[0].has("completed")
    return "prescribed" if is_renewable or any(order in group.shown for order in orders) else "absent"
