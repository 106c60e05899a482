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


def retracted_topics(message: ParsedMessage) -> dict[KeyParts, bool]:
    """Return the topics that this message retracts, each with a flag for entered-in-error.

    Raises:
        Refused: `bundle.dangling_reference` if a cancellation does not identify its document.
    """
    if message.kind == "ADT" and message.event == _VISIT_DELETED:
        visit_key = _visit_key(message)
        # Release ef180154 stored a visit's diagnoses without their application.
        diagnoses = identity.diagnoses(visit_key, message.application), ("diagnoses", *visit_key)
        return dict.fromkeys((visit_key, *diagnoses, ("measured", *visit_key)), True)
    topics: dict[KeyParts, bool] = {}
    for txa in message.all("TXA")[:1] if message.kind == "MDM" else []:
        availability = txa.text(19).upper()
        if message.event == _DOCUMENT_CANCELLED and not txa.text(12):
            raise refuse(
                [
                    Problem(
                        "bundle.dangling_reference", "TXA-12", "the cancellation does not identify a document"
                    )
                ]
            )
        if message.event == _DOCUMENT_CANCELLED or availability in (_CANCELLED, _OBSOLETE):
            topics[identity.document(txa.text(12), message.segments[0])] = availability != _OBSOLETE
        if message.event in _REPLACING and txa.text(13):
            topics[identity.document(txa.text(13), message.segments[0])] = False
    return topics


def list_keys(message: ParsedMessage) -> dict[KeyParts, ResourceKey]:
    """Return the allergy and diagnosis lists in an ADT message, including empty ones such as `AL1|1||""`."""
    if message.kind != "ADT":
        return {}
    visit_key = _visit_key(message)
    member_keys = [
        identity.list_member(segment, visit_key, message.application)
        for name in _LISTS
        for segment in message.all(name)
    ]
    return {key.topic: key for key in member_keys}


def deleted_diagnoses(message: ParsedMessage) -> set[ResourceKey]:
    """Return the diagnoses that the message marks for deletion."""
    visit_key = _visit_key(message)
    return {
        identity.list_member(dg1, visit_key, message.application)
        for dg1 in message.all("DG1")
        if dg1.text(21).upper() == "D"
    }


def _visit_key(message: ParsedMessage) -> KeyParts:
    return identity.visit(list(message.segments))
