"""Extract patient merge, link, unlink and move events from ADT messages.

They are only reported for an operator to verify, because wrong merges are common.

Source: HL7 v2.5.1 chapter 3 (events A18 to A51).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.patients import numbers
from consilium.ingest.readers.reader import MergeAssertion

_SAME_PERSON_EVENTS: Final = frozenset({"A18", "A24", "A30", "A34", "A36", "A39", "A40", "A46", "A47"})
_UNLINK_EVENTS: Final = frozenset({"A37"})
_MOVE_EVENTS: Final = frozenset({"A43", "A44", "A45"})
EVENTS: Final = _SAME_PERSON_EVENTS | _UNLINK_EVENTS | _MOVE_EVENTS


def is_about_merge(message: ParsedMessage) -> bool:
    """Return whether a message merges, links, unlinks or moves patients."""
    return message.kind == "ADT" and message.event in EVENTS


def charted_parts(message: ParsedMessage) -> list[ParsedMessage]:
    """Return the parts of a message that go into charts. A merge or link with several PID segments has none."""
    return [] if is_about_merge(message) and len(message.all("PID")) > 1 else message.by_patient()


def merge_assertions(message: ParsedMessage, location: str) -> Iterator[MergeAssertion]:
    """Yield a message's merge assertions: one per MRG segment, or per pair of PID segments."""
    if not is_about_merge(message):
        return
    assertion_kind: Literal["one", "two", "moved"] = (
        "one"
        if message.event in _SAME_PERSON_EVENTS
        else "two"
        if message.event in _UNLINK_EVENTS
        else "moved"
    )
    previous_numbers: tuple[Json, ...] = ()
    for segment in message.segments:
        if segment.name not in ("PID", "MRG"):
            continue
        segment_numbers = tuple(numbers(segment, message.authority))
        is_assertion = segment.name == "MRG" or message.event in ("A24", "A37")
        if is_assertion and previous_numbers and segment_numbers and segment_numbers != previous_numbers:
            yield MergeAssertion(assertion_kind, previous_numbers, segment_numbers, location)
        if segment.name == "PID":
            previous_numbers = segment_numbers
