"""Detect HL7 v2 messages that retract a visit, a document or list entries.

Sources: HL7 v2.5.1 chapters 3 (A23), 6 (DG1-21), 9 (T09 to T11, TXA-13, TXA-19).
"""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.hl7v2 import identity
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.validation.problems import Problem, refuse

_VISIT_DELETED: Final = "A23"
_DOCUMENT_CANCELLED: Final = "T11"
_REPLACING: Final = frozenset({"T09", "T10"})
_CANCELLED, _OBSOLETE = "CA", "OB"
_LISTS: Final = ("AL1", "DG1")


def retracted_topics(found: ParsedMessage) -> dict[KeyParts, bool]:
    """Return the topics that this message retracts, each with a flag for entered-in-error.

    Raises:
        Refused: `bundle.dangling_reference` if a cancellation does not identify its document.
    """
    if found.kind == "ADT" and found.event == _VISIT_DELETED:
        stay = _stay(found)
        # Release ef180154 stored a visit's diagnoses without their application.
        diagnoses = identity.diagnoses(stay, found.application), ("diagnoses", *stay)
        return dict.fromkeys((stay, *diagnoses, ("measured", *stay)), True)
    topics: dict[KeyParts, bool] = {}
    for txa in found.all("TXA")[:1] if found.kind == "MDM" else []:
        said = txa.text(19).upper()
        if found.event == _DOCUMENT_CANCELLED and not txa.text(12):
            raise refuse(
                [
                    Problem(
                        "bundle.dangling_reference", "TXA-12", "the cancellation does not identify a document"
                    )
                ]
            )
        if found.event == _DOCUMENT_CANCELLED or said in (_CANCELLED, _OBSOLETE):
            topics[identity.document(txa.text(12), found.segments[0])] = said != _OBSOLETE
        if found.event in _REPLACING and txa.text(13):
            topics[identity.document(txa.text(13), found.segments[0])] = False
    return topics


def lists(found: ParsedMessage) -> dict[KeyParts, ResourceKey]:
    """Return the allergy and diagnosis lists in an ADT message, including empty ones such as `AL1|1||""`."""
    if found.kind != "ADT":
        return {}
    stay = _stay(found)
    each = [identity.in_a_list(one, stay, found.application) for name in _LISTS for one in found.all(name)]
    return {about.topic: about for about in each}


def deleted_diagnoses(found: ParsedMessage) -> set[ResourceKey]:
    """Return the diagnoses that the message marks for deletion."""
    stay = _stay(found)
    return {
        identity.in_a_list(one, stay, found.application)
        for one in found.all("DG1")
        if one.text(21).upper() == "D"
    }


def _stay(found: ParsedMessage) -> KeyParts:
    return identity.visit(list(found.segments))
