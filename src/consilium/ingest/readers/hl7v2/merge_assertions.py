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

_ONE: Final = frozenset({"A18", "A24", "A30", "A34", "A36", "A39", "A40", "A46", "A47"})
_TWO: Final = frozenset({"A37"})
_MOVED: Final = frozenset({"A43", "A44", "A45"})
EVENTS: Final = _ONE | _TWO | _MOVED


def is_about_merge(message: ParsedMessage) -> bool:
    """Return whether a message merges, links, unlinks or moves patients."""
    return message.kind == "ADT" and message.event in EVENTS


def charted_parts(message: ParsedMessage) -> list[ParsedMessage]:
    """Return the parts of a message that go into charts. A merge or link with several PID segments has none."""
    return [] if is_about_merge(message) and len(message.all("PID")) > 1 else message.by_patient()


def claims(message: ParsedMessage, place: str) -> Iterator[MergeAssertion]:
    """Yield a message's merge assertions: one per MRG segment, or per pair of PID segments."""
    if not is_about_merge(message):
        return
    says: Literal["one", "two", "moved"] = (
        "one" if message.event in _ONE else "two" if message.event in _TWO else "moved"
    )
    last: tuple[Json, ...] = ()
    for segment in message.segments:
        if segment.name not in ("PID", "MRG"):
            continue
        found = tuple(numbers(segment, message.authority))
        is_claim = segment.name == "MRG" or message.event in ("A24", "A37")
        if is_claim and last and found and found != last:
            yield MergeAssertion(says, last, found, place)
        if segment.name == "PID":
            last = found
