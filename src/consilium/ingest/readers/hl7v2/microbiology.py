"""Link a susceptibility result to the organism that was tested.

A child order names its parent result in OBR-26 and its parent order in OBR-29. Within one order, the results for an
organism share its sub-ID (OBX-4). Without these fields, a susceptibility is linked only if one organism can be meant.

Source: HL7 v2.5.1 chapters 4.5.3 (OBR-26, OBR-29) and 7.4.2 (OBX-4).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.confidentiality import Labels
from consilium.ingest.readers.hl7v2.syntax.datatypes import without_empty
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

NAME_CHARS_MAX: Final = 200
_SUSCEPTIBILITIES: Final = frozenset({"S", "I", "R", "MS", "VS", "NS", "SDD", "SYN-R", "SYN-S"})
_ORGANISM: Final = re.compile(r"organism|bacteri|cultur|isolat|fung|identif", re.IGNORECASE)
_AMOUNT: Final = re.compile(r"colony|count|quantit|comment|status", re.IGNORECASE)
_TESTING: Final = re.compile(r"suscept|sensitiv|antibiogra|cultur|\bMIC\b", re.IGNORECASE)


class Parent(NamedTuple):
    """A Reference to a result that others derive from, and that result's security labels."""

    reference: Json
    labels: Labels = frozenset()


class _Organism(NamedTuple):
    """A converted organism, with the first level of its sub-ID and its order."""

    parent: Parent
    level: str
    order: Order


class Isolates:
    """The results of one patient's message that other results may derive from. `results` are its OBX segments."""

    def __init__(self, results: Sequence[Segment]) -> None:
        self._organism_count = sum(map(_is_organism, results))
        self._organisms: list[_Organism] = []
        self._untested_count = 0
        """The number of organisms in this order since its last susceptibility."""
        self._preceding: list[_Organism] = []
        """The organisms that come directly before the current susceptibilities in this order."""
        self._by_code: dict[tuple[str, str], dict[tuple[str, str], Parent]] = {}
        """The results by code and sub-ID, and then by their order's placer and filler numbers."""
        self._parents_by_level: dict[str, Parent] = {}

    def begin(self, order: Order) -> Parent | None:
        """Start processing the next order. Return the parent result that its OBR-26 or OBR-29 refers to, or None."""
        self._parents_by_level, self._untested_count, self._preceding = {}, 0, []
        obr = order.request
        if obr is None or not _names_parent(obr):
            return None
        placer, filler = (obr.peek(29, component, part=1) for component in (1, 2))
        code = obr.peek(26, part=1) or obr.peek(26, part=2)
        parents_by_numbers = self._by_code.get((code, _sub_id(obr.peek(26, 2))), {})
        # Some senders put the only number that they have into the wrong component.
        matching_parents = [
            parent
            for numbers, parent in parents_by_numbers.items()
            if not (placer or filler) or (filler or placer) in numbers
        ]
        # Others write that number with its namespace, as if the field were a single identifier.
        matching_parents = matching_parents or [
            parent for numbers, parent in parents_by_numbers.items() if placer and placer == numbers[1]
        ]
        if len(matching_parents) == 1:
            obr.use(26)
            obr.use(29)
            return matching_parents[0]
        if len(obr.peek(26, 3)) in range(1, NAME_CHARS_MAX):
            obr.use(26)
            number = without_empty(value=obr.text(29, 2 if filler else 1, part=1)[:NAME_CHARS_MAX])
            return Parent(without_empty(identifier=number, display=obr.peek(26, 3)))
        obr.report(26, "the parent result is not in this message, so the organism is unknown")
        return None

    def parent_of(self, order: Order, obx: Segment) -> Parent | None:
        """Return the organism for a result whose order has no parent. Report a susceptibility whose organism is
        unknown.
        """
        is_tested, obr = _is_susceptibility(obx), order.request
        sub_id_parent = (
            self._parents_by_level.get(_level(obx)) if is_tested or not names_organism(obx) else None
        )
        if sub_id_parent is not None or not is_tested or (obr is not None and _names_parent(obr)):
            return sub_id_parent
        # Other tests use the same letters, such as R for "reactive".
        is_susceptibility_test = _TESTING.search(obx.source(3) + (obr.source(4) if obr else ""))
        if not is_susceptibility_test and not (
            self._organism_count and obx.peek(8).upper() in _SUSCEPTIBILITIES
        ):
            return None
        possible_organisms = self._possible_organisms(order, _level(obx))
        if len(possible_organisms) == 1 and "\n" not in possible_organisms[0].parent.reference["display"]:
            return possible_organisms[0].parent
        obx.report(3, "the message does not show which organism was tested, so the result has no link to one")
        return None

    def _possible_organisms(self, order: Order, sub_id_prefix: str) -> list[_Organism]:
        """Return the organisms that a susceptibility with this sub-ID may belong to."""
        if self._untested_count:
            self._preceding, self._untested_count = self._organisms[-self._untested_count :], 0
        organisms = self._preceding or [
            organism for organism in self._organisms if _is_related(order, organism.order)
        ]
        if not organisms and self._organism_count == 1 and not (order.request and order.request.peek(29, 0)):
            organisms = [
                organism for organism in self._organisms if _collected(organism.order) == _collected(order)
            ]
        return [
            organism for organism in organisms if not sub_id_prefix or organism.level in (sub_id_prefix, "")
        ]

    def add(self, order: Order, obx: Segment, observation: Json, reference: str, labels: Labels) -> None:
        """Remember a converted result."""
        name = observation.get("valueCodeableConcept", {}).get("text") or observation.get("valueString", "")
        display = name if len(name) <= NAME_CHARS_MAX else ""
        parent = Parent(without_empty(reference=reference, display=display), labels)
        placer, filler = (_number(order, field) for field in (2, 3))
        code = obx.peek(3, part=1) or obx.peek(3, 2)
        # Further results with the same code and sub-ID describe the organism, such as its amount of growth.
        self._by_code.setdefault((code, _sub_id(obx.peek(4, 0))), {}).setdefault((placer, filler), parent)
        if display and _level(obx) and names_organism(obx) and not _is_susceptibility(obx):
            self._parents_by_level.setdefault(_level(obx), parent)
        if display and _is_organism(obx):
            self._organisms.append(_Organism(parent, _level(obx), order))
            self._untested_count += 1


def names_organism(obx: Segment) -> bool:
    """Return whether a result's name suggests that its value is an organism."""
    return _ORGANISM.search(obx.source(3)) is not None


def _is_organism(obx: Segment) -> bool:
    is_name = not _is_susceptibility(obx) and any(map(str.isalpha, obx.source(5)[:NAME_CHARS_MAX]))
    return is_name and names_organism(obx) and not _AMOUNT.search(obx.source(3))


def _names_parent(obr: Segment) -> bool:
    # A single letter is the result status of a sender that miscounts its fields.
    return len(obr.peek(26, 0)) > 1 and obr.has_content(obr.source(26))


def _is_related(child: Order, parent: Order) -> bool:
    """Return whether an order names another as its parent (OBR-29), or else has the same number."""
    parent_numbers = (
        {child.request.peek(29, component, part=1) for component in (1, 2)} - {""} if child.request else set()
    )
    numbers = parent_numbers or {_number(child, 3) or _number(child, 2)} - {""}
    return not numbers.isdisjoint(_number(parent, field) for field in (2, 3))


def _collected(order: Order) -> str:
    return "" if order.request is None else order.request.peek(7)


def _is_susceptibility(obx: Segment) -> bool:
    return obx.peek(8).upper() in _SUSCEPTIBILITIES or obx.peek(5).upper() in _SUSCEPTIBILITIES


def _level(obx: Segment) -> str:
    return obx.peek(4, 0).partition(".")[0]


def _number(order: Order, field: int) -> str:
    return next(
        (segment.peek(field) for segment in (order.request, order.common) if segment and segment.peek(field)),
        "",
    )


def _sub_id(text: str) -> str:
    """Normalise a structured sub-ID, so that OBX-4 (with components) and OBR-26 (with subcomponents) compare equal."""
    return text.replace("&", "^").rstrip("^")
