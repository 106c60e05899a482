"""By what a sender's later messages name the same thing again: a visit, a result of an order, an allergy.

In a file, what was made of a message is told apart by its place. Where messages come one at a time, a corrected result
must be known as the one before. HL7 v2 has no ids as FHIR has, but numbers that the sender gives, and lists that a
message repeats as they stand.

Sources: HL7 v2.5.1 chapters 3 (PV1-19), 4 (ORC-2, ORC-3), 6 (DG1-20), 7 (OBR-2, OBR-3, OBR-26, OBX-3, OBX-4), 9
(TXA-12).
"""

from __future__ import annotations

from typing import NamedTuple

from consilium.ingest.readers.hl7v2.fields import Segment

Words = tuple[str, ...]


class About(NamedTuple):
    """What a resource is about: `topic` is an order, a visit, a list, and `name` what it is in there. `is_list` says
    that a message which has the topic has all of it: what it leaves out stands no more."""

    topic: Words
    name: Words = ()
    is_list: bool = False


def visit(segments: list[Segment]) -> Words:
    """The visit that a message is about: its number, else when it began, else only this message knows."""
    for one in segments:
        if one.name == "PV1":
            if one.text(19):
                return ("visit", one.text(19))
            if one.text(44):
                return ("visit from", one.text(44))
    return ("visit of", *message(segments[0]))


def message(header: Segment) -> Words:
    """The message itself."""
    return (header.text(10), header.text(7))


def order(header: Segment, common: Segment | None, detail: Segment | None) -> Words:
    """An order and the examination in it: by the laboratory's number, else by that of who ordered. Small laboratories
    begin at 1 each day, so the day belongs to it."""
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


def in_a_list(one: Segment, stay: Words) -> About:
    """A diagnosis or an allergy: ADT messages repeat all of them."""
    if one.name == "DG1":
        said = one.text(20) or one.text(3) or one.text(3, 2) or one.text(4)
        return About(("diagnoses", *stay), (said,), is_list=True)
    return About(("allergies",), (one.text(3) or one.text(3, 2),), is_list=True)


def result(one: Segment, topic: Words) -> About:
    """A result among those of its order."""
    return About(topic, (one.text(3) or one.text(3, 2), one.text(4)))


def vaccination(one: Segment, common: Segment | None) -> About:
    """A vaccination: by its number, else by day and vaccine."""
    number = "" if common is None else common.text(3) or common.text(2)
    said = (number,) if number not in ("", "9999") else (one.text(3)[:8], one.text(5))
    return About(("vaccination", *said))


def document(number: str, header: Segment) -> Words:
    """A document, by its own number."""
    return ("document", number) if number else ("document of", *message(header))
