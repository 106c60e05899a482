"""Derive stable keys for visits, results, allergies and documents across a sender's messages.

HL7 v2 has no resource ids, but a corrected result must be matched to its earlier version. The keys use the sender's
order, visit and document numbers, and the codes in repeated lists.

Sources: HL7 v2.5.1 chapters 3 (PV1-19), 4 (ORC-2, ORC-3), 6 (DG1-20), 7 (OBR-2, OBR-3, OBR-26, OBX-3, OBX-4), 9
(TXA-12).
"""

from __future__ import annotations

from typing import NamedTuple

from consilium.ingest.readers.hl7v2.fields import Segment

KeyParts = tuple[str, ...]


class ResourceKey(NamedTuple):
    """A resource's key: its `topic` (an order, visit or list) and its `name` within the topic.

    `is_list` means that each message carries the whole topic, so omitted items are retracted.
    """

    topic: KeyParts
    name: KeyParts = ()
    is_list: bool = False


def visit(segments: list[Segment]) -> KeyParts:
    """Return a visit's key: its number, or else its start time, or else the message's key."""
    for one in segments:
        if one.name == "PV1":
            if one.text(19):
                return ("visit", one.text(19))
            if one.text(44):
                return ("visit from", one.text(44))
    return ("visit of", *message(segments[0]))


def message(header: Segment) -> KeyParts:
    """Return a message's key: its control ID and timestamp."""
    return (header.text(10), header.text(7))


def order(header: Segment, common: Segment | None, detail: Segment | None) -> KeyParts:
    """Return the key of an order and test, preferring the filler's number to the placer's.

    The key includes the date, because small laboratories restart their numbering daily.
    """
    examined = (
        ("", "", "")
        if detail is None
        else (detail.text(4) or detail.text(4, 2), detail.whole(26), detail.text(7)[:8])
    )
    for field in (3, 2):
        for one in (detail, common):
            if one is not None and one.text(field):
                return (f"order {field}", one.text(field), one.text(field, 2), *examined)
    if detail is not None and detail.text(7):
        return ("taken", detail.text(7), *examined)
    return ("results of", *message(header), *examined)


def in_a_list(one: Segment, stay: KeyParts) -> ResourceKey:
    """Return the key of a diagnosis or allergy, which ADT messages send as complete lists."""
    if one.name == "DG1":
        said = one.text(20) or one.text(3) or one.text(3, 2) or one.text(4)
        return ResourceKey(("diagnoses", *stay), (said,), is_list=True)
    return ResourceKey(("allergies",), (one.text(3) or one.text(3, 2),), is_list=True)


def result(one: Segment, topic: KeyParts) -> ResourceKey:
    """Return a result's key within its order."""
    return ResourceKey(topic, (one.text(3) or one.text(3, 2), one.text(4)))


def vaccination(one: Segment, common: Segment | None) -> ResourceKey:
    """Return a vaccination's key: its order number, or else its date and vaccine."""
    number = "" if common is None else common.text(3) or common.text(2)
    said = (number,) if number not in ("", "9999") else (one.text(3)[:8], one.text(5))
    return ResourceKey(("vaccination", *said))


def document(number: str, header: Segment) -> KeyParts:
    """Return a document's key: its number, or else the message's key."""
    return ("document", number) if number else ("document of", *message(header))
