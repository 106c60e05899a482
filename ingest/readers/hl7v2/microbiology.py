"""Link a susceptibility result to the organism that was tested.

A child order names its parent result in OBR-26 and its parent order in OBR-29. Within one order, the results for an
organism share its sub-ID (OBX-4).

Source: HL7 v2.5.1 chapters 4.5.3 (OBR-26, OBR-29) and 7.4.2 (OBX-4).
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.confidentiality import Labels
from consilium.ingest.readers.hl7v2.syntax.datatypes import without_empty
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

NAME_CHARS_MAX: Final = 200
_SUSCEPTIBILITIES: Final = frozenset({"S", "I", "R", "MS", "VS", "NS", "SDD", "SYN-R", "SYN-S"})
_ORGANISM: Final = re.compile(r"organism|bacteri|cultur|isolat|fung|identif", re.IGNORECASE)


class Parent(NamedTuple):
    """A Reference to a result that others derive from, and that result's security labels."""

    reference: Json
    labels: Labels = frozenset()


class Isolates:
    """The results of one patient's message that other results may derive from."""

    def __init__(self) -> None:
        self._by_code: dict[tuple[str, str], dict[tuple[str, str], Parent]] = {}
        """The results by code and sub-ID, and then by their order's placer and filler numbers."""
        self._in_order: dict[str, Parent] = {}

    def begin(self, order: Order) -> Parent | None:
        """Start the next order, and return the parent of all its results, if it has one."""
        self._in_order = {}
        obr = order.request
        # A single letter is the result status of a sender that miscounts its fields.
        if obr is None or len(obr.peek(26, 0)) <= 1 or not obr.has_content(obr.source(26)):
            return None
        placer, filler = (obr.peek(29, one, part=1) for one in (1, 2))
        code = obr.peek(26, part=1) or obr.peek(26, part=2)
        known = self._by_code.get((code, _sub_id(obr.peek(26, 2))), {})
        # Some senders put the only number that they have into the wrong component.
        matching = [
            one for numbers, one in known.items() if not (placer or filler) or (filler or placer) in numbers
        ]
        if len(matching) == 1:
            obr.use(26)
            obr.use(29)
            return matching[0]
        if len(obr.peek(26, 3)) in range(1, NAME_CHARS_MAX):
            obr.use(26)
            number = without_empty(value=obr.text(29, 2 if filler else 1, part=1)[:NAME_CHARS_MAX])
            return Parent(without_empty(identifier=number, display=obr.peek(26, 3)))
        obr.report(26, "the parent result is not in this message, so the organism is unknown")
        return None

    def parent_in_order(self, obx: Segment) -> Parent | None:
        """Return the organism that has a result's sub-ID, or the first level of it, in the same order."""
        return self._in_order.get(_level(obx)) if not names_organism(obx) or _is_susceptibility(obx) else None

    def add(self, order: Order, obx: Segment, value: Json, reference: str, labels: Labels) -> None:
        """Remember a converted result."""
        name = value.get("valueCodeableConcept", {}).get("text") or value.get("valueString", "")
        display = name if len(name) <= NAME_CHARS_MAX else ""
        parent = Parent(without_empty(reference=reference, display=display), labels)
        placer, filler = (_number(order, field) for field in (2, 3))
        code = obx.peek(3, part=1) or obx.peek(3, 2)
        self._by_code.setdefault((code, _sub_id(obx.peek(4, 0))), {})[placer, filler] = parent
        if display and _level(obx) and names_organism(obx) and not _is_susceptibility(obx):
            self._in_order.setdefault(_level(obx), parent)


def names_organism(obx: Segment) -> bool:
    """Return whether a result's name suggests that its value is an organism."""
    return _ORGANISM.search(obx.source(3)) is not None


def _is_susceptibility(obx: Segment) -> bool:
    return obx.peek(8).upper() in _SUSCEPTIBILITIES or obx.peek(5).upper() in _SUSCEPTIBILITIES


def _level(obx: Segment) -> str:
    return obx.peek(4, 0).partition(".")[0]


def _number(order: Order, field: int) -> str:
    return next((one.peek(field) for one in (order.request, order.common) if one and one.peek(field)), "")


def _sub_id(text: str) -> str:
    """Spell a structured sub-ID alike in OBX-4, which has components, and in OBR-26, which has subcomponents."""
    return text.replace("&", "^").rstrip("^")
