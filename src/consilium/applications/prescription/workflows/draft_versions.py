"""Decide whether a waiting draft is an earlier version of a new one."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum

from consilium.applications.prescription.formats import display, fhir
from consilium.applications.prescription.model.draft import Draft


class Relation(IntEnum):
    """What a waiting draft is to a new one, in order of certainty."""

    NONE = 0
    SIMILAR = 1
    EARLIER_VERSION = 2


def relation(waiting: Draft, new: Iterable[Draft]) -> Relation:
    """Return the closest relation of a waiting draft to any of the new ones."""
    return max((_relation(waiting, one) for one in new), default=Relation.NONE)


def _relation(waiting: Draft, new: Draft) -> Relation:
    old_order, new_order = waiting.text.prescription, new.text.prescription
    if (waiting.patient or display.patient_of(old_order)) != (new.patient or display.patient_of(new_order)):
        return Relation.NONE
    is_same_medication = old_order.medicine == new_order.medicine
    old_names, new_names = set(fhir.identifiers_of(old_order)), set(fhir.identifiers_of(new_order))
    if old_names and new_names:
        if old_names.isdisjoint(new_names):
            return Relation.NONE
        # The medications of one prescription can share its number.
        is_certain = is_same_medication or (old_names == new_names and len(waiting.siblings) <= 1)
        return Relation.EARLIER_VERSION if is_certain else Relation.SIMILAR
    # Many systems number the resources of each document from 1, so an id proves nothing.
    has_same_id = old_order.request == new_order.request != fhir.DEFAULT_REQUEST_ID
    if is_same_medication and display.directions_of(old_order) == display.directions_of(new_order):
        return Relation.EARLIER_VERSION
    return Relation.SIMILAR if is_same_medication or has_same_id else Relation.NONE
