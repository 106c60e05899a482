"""Decide whether a waiting draft is an earlier version of a new one."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum

from consilium.applications.prescription.formats import display, fhir
from consilium.applications.prescription.model.draft import Draft


class Relation(IntEnum):
    """How a waiting draft relates to a new one. The values are ordered by how certainly the new draft replaces it."""

    NONE = 0
    SIMILAR = 1
    EARLIER_VERSION = 2


def relation(waiting_draft: Draft, new_drafts: Iterable[Draft]) -> Relation:
    """Return the closest relation of a waiting draft to any of the new ones."""
    return max((_relation(waiting_draft, new_draft) for new_draft in new_drafts), default=Relation.NONE)


def _relation(waiting_draft: Draft, new_draft: Draft) -> Relation:
    old_order, new_order = waiting_draft.text.prescription, new_draft.text.prescription
    if (waiting_draft.patient or display.patient_of(old_order)) != (
        new_draft.patient or display.patient_of(new_order)
    ):
        return Relation.NONE
    is_same_medication = old_order.medicine == new_order.medicine
    old_identifiers, new_identifiers = (
        set(fhir.identifiers_of(old_order)),
        set(fhir.identifiers_of(new_order)),
    )
    if old_identifiers and new_identifiers:
        if old_identifiers.isdisjoint(new_identifiers):
            return Relation.NONE
        # The medications of one prescription can share its number.
        is_certain = is_same_medication or (
            old_identifiers == new_identifiers and len(waiting_draft.siblings) <= 1
        )
        return Relation.EARLIER_VERSION if is_certain else Relation.SIMILAR
    # Many systems number the resources of each document from 1, so an id proves nothing.
    has_same_id = old_order.request == new_order.request != fhir.DEFAULT_REQUEST_ID
    if is_same_medication and display.directions_of(old_order) == display.directions_of(new_order):
        return Relation.EARLIER_VERSION
    return Relation.SIMILAR if is_same_medication or has_same_id else Relation.NONE
