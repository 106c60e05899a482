"""Detect HL7 v2 messages that retract a visit, a document or list entries, or that supersede a document.

Sources: HL7 v2.5.1 chapters 3 (A23), 6 (DG1-21), 9 (T09 to T11, TXA-13, TXA-19).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.ingest.readers.hl7v2 import identity, updates
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.validation.problems import Problem, refuse

_VISIT_DELETED: Final = "A23"
_DOCUMENT_CANCELLED: Final = "T11"
_REPLACING: Final = frozenset({"T09", "T10"})
_CANCELLED, _OBSOLETE = "CA", "OB"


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
        availability, number = txa.text(19).upper(), identity.document_number(txa, 12)
        if message.event == _DOCUMENT_CANCELLED and not number:
            raise refuse(
                [
                    Problem(
                        "bundle.dangling_reference", "TXA-12", "the cancellation does not identify a document"
                    )
                ]
            )
        if message.event == _DOCUMENT_CANCELLED or availability == _CANCELLED:
            txa.use(12)
            topics[identity.document(number, message.header)] = True
    return topics


def superseded_documents(message: ParsedMessage) -> list[KeyParts]:
    """Return the keys of the documents that a message replaces with another, or declares obsolete."""
    numbers = []
    for txa in message.all("TXA")[:1] if message.kind == "MDM" else []:
        number, parent_number = (identity.document_number(txa, field) for field in (12, 13))
        if txa.text(19).upper() == _OBSOLETE:
            txa.use(12)
            numbers.append(number)
        if message.event in _REPLACING and parent_number not in ("", number):
            txa.use(13)
            numbers.append(parent_number)
    return [identity.document(number, message.header) for number in numbers]


def replaced_document(message: ParsedMessage) -> KeyParts:
    """Return the key of the document that a message replaces, or nothing. Without TXA-13, it is the message's own."""
    txa = message.first("TXA") if message.kind == "MDM" and message.event in _REPLACING else None
    if txa is None:
        return ()
    number = identity.document_number(txa, 13) or identity.document_number(txa, 12)
    return identity.document(number, message.header)


def list_keys(message: ParsedMessage) -> dict[KeyParts, ResourceKey]:
    """Return the lists that an ADT message replaces. `AL1|1||""` replaces the allergies, and `DG1|1||""` the diagnoses.
    So does any diagnosis, unless its sender sends only changes. A segment with an empty code replaces nothing.
    """
    if message.kind != "ADT":
        return {}
    segments = []
    for dg1 in message.all("DG1"):
        is_null = updates.is_null(dg1, 3) or updates.is_null(dg1, 4)
        has_code = dg1.has_content(dg1.source(3) + dg1.source(4))
        if (
            (is_null and not has_code and not dg1.peek(20))
            if message.has_diagnosis_changes
            else (is_null or has_code)
        ):
            segments.append(dg1)
    if all(updates.is_null(al1, 3) for al1 in message.all("AL1")):
        segments += message.all("AL1")
    visit_key = _visit_key(message)
    member_keys = [identity.list_member(segment, visit_key, message.application) for segment in segments]
    return {key.topic: replace(key, is_list=True) for key in member_keys}


def reviewed_lists(message: ParsedMessage) -> list[KeyParts]:
    """Return the lists of an ADT message whose omitted entries a reviewer must check."""
    if message.kind != "ADT":
        return []
    topics = []
    if any(al1.has_content(al1.source(3)) for al1 in message.all("AL1")):
        topics.append(identity.allergies(message.application))
    if message.may_omit_diagnoses:
        topics.append(identity.diagnoses(_visit_key(message), message.application))
    return topics


def _visit_key(message: ParsedMessage) -> KeyParts:
    return identity.visit(list(message.segments))
