"""Build the typed content of a transaction from its segments."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import date
from decimal import Decimal
from functools import cache
from typing import Any, Final

from msgspec.structs import replace

from consilium.applications.claims.formats.x12.findings import SEGMENT_ID, Findings
from consilium.applications.claims.formats.x12.guides import GUIDES
from consilium.applications.claims.formats.x12.layout import (
    SERVICE_FORMS,
    Child,
    Layout,
    Slot,
    layout_of,
    segment_ids,
)
from consilium.applications.claims.formats.x12.model.base import Kind, Level, Loop, Segment
from consilium.applications.claims.formats.x12.model.envelopes import STANDARDS, Body
from consilium.applications.claims.formats.x12.model.segments import day_of
from consilium.applications.claims.formats.x12.syntax import Delimiters, Elements, element

_DECIMAL: Final = re.compile(r"-?(?:[0-9]{1,18}\.?[0-9]{0,18}|\.[0-9]{1,18})")
_INTEGER: Final = re.compile(r"[0-9]{1,18}")
_CONVERSIONS: Final[dict[type, tuple[Callable[[str], Any], str, str]]] = {
    Decimal: (lambda text: Decimal(text) if _DECIMAL.fullmatch(text) else None, "6", "is not a number"),
    int: (lambda text: int(text) if _INTEGER.fullmatch(text) else None, "6", "is not a whole number"),
    date: (day_of, "8", "is not a date in the form CCYYMMDD"),
}
_COMMON_PARENTS: Final = {"20": ("",), "21": ("20",), "23": ("22",)}
_PARENTS: Final[dict[str, dict[str, tuple[str, ...]]]] = {
    "837": {"20": ("",), "22": ("20",), "23": ("22",)},
    **{kind: {**_COMMON_PARENTS, "22": ("21",)} for kind in ("270", "271")},
    **{kind: {**_COMMON_PARENTS, "19": ("21",), "22": ("19",)} for kind in ("276", "277")},
    "277CA": {"20": ("",), "21": ("20",), "19": ("21",), "PT": ("19",)},
    "278": {**_COMMON_PARENTS, "22": ("21",), "EV": ("22", "23"), "SS": ("EV",)},
}
"""For each transaction type, the allowed hierarchical level codes (HL03) and the codes that each level's parent may
have.
"""


class Parser:
    """A recursive descent parser for a transaction's segments from ST up to, but not including, SE."""

    def __init__(
        self, kind: Kind, segments: Sequence[Elements], delimiters: Delimiters, findings: Findings
    ) -> None:
        self._kind = kind
        self._segments = segments
        self._delimiters = delimiters
        self._findings = findings
        self._index = 0
        self._level_starts: list[int] = []

    def body(self) -> Body:
        """Read the whole transaction."""
        model = STANDARDS[self._kind].body
        layout = layout_of(model)
        self._index = 1
        field_values = dict(layout.blank)
        self._read_rest(layout, field_values, frozenset())
        if "levels" in field_values:
            field_values["levels"] = self._nest(field_values["levels"])
        return model(**field_values)

    def _read_loop(self, child: Child, outer_ids: frozenset[str]) -> list[Loop]:
        layout, segment = layout_of(child.type), self._segments[self._index]
        if child.type.PACKED:
            return self._read_packed(child.type, child.type.PACKED)
        field_values = dict(layout.blank)
        if segment[0] == "HL":
            self._level_starts.append(self._index)
        self._fill(layout, segment, field_values)
        self._index += 1
        if layout.accepts:
            self._read_rest(layout, field_values, outer_ids)
        return [child.type(**field_values)]

    def _read_packed(self, model: type[Loop], packing: tuple[int, int, int]) -> list[Loop]:
        layout, segment, (first_position, width, _) = layout_of(model), self._segments[self._index], packing
        packed_loops = []
        for start in range(first_position, max(len(segment), first_position + 1), width):
            if start == first_position or any(segment[start : start + width]):
                field_values = dict(layout.blank)
                self._fill(
                    layout,
                    segment[:first_position] + segment[start : start + width],
                    field_values,
                    start - first_position,
                )
                packed_loops.append(model(**field_values))
        self._index += 1
        return packed_loops

    def _read_rest(self, layout: Layout, field_values: dict[str, Any], outer_ids: frozenset[str]) -> None:
        """Read segments until one belongs to an outer loop."""
        accepted_ids = _union(outer_ids, layout.accepts)
        seen_ids: set[str] = set()
        repeated_fields: dict[str, list[Any]] = {}
        while self._index < len(self._segments):
            segment = self._segments[self._index]
            segment_id = segment[0]
            if segment_id not in layout.accepts:
                if segment_id in outer_ids:
                    break
                self._skip(segment_id)
            elif segment_id in layout.children:
                self._read_child(layout.children[segment_id], field_values, repeated_fields, accepted_ids)
                continue
            elif segment_id in layout.details:
                parts = tuple(
                    tuple(element_text.split(self._delimiters.component)) for element_text in segment[1:]
                )
                repeated_fields.setdefault("details", []).append(Segment(segment_id, parts))
                self._findings.note(f"Kept but not interpreted: {segment_id}")
            elif segment_id in seen_ids or (segment_id in SERVICE_FORMS and "form" in field_values):
                self._findings.segment_error(self._index, segment_id, "5", "occurs too often")
            else:
                seen_ids.add(segment_id)
                self._fill(layout, segment, field_values)
            self._index += 1
        for name, items in repeated_fields.items():
            field_values[name] = tuple(items)
        for segment_id, name in layout.required:
            if segment_id not in seen_ids and not field_values[name] and not self._has_guide:
                self._findings.segment_error(self._index, segment_id, "3", "is missing")

    @property
    def _has_guide(self) -> bool:
        """Whether pyx12 has an implementation guide for this transaction type. If so, the check against it reports
        missing segments more precisely.
        """
        return self._kind in GUIDES

    def _read_child(
        self,
        children: list[Child],
        field_values: dict[str, Any],
        repeated_fields: dict[str, list[Any]],
        accepted_ids: frozenset[str],
    ) -> None:
        index, segment = self._index, self._segments[self._index]
        child = next(
            (
                child_layout
                for child_layout in children
                if child_layout.qualifier in ("", element(segment, 1))
            ),
            None,
        )
        loops = self._read_loop(child or children[0], accepted_ids)
        if child is None:
            self._findings.element_error(
                index, (1, 0), "7", "is not a code that is allowed here", element(segment, 1)
            )
        elif child.many:
            repeated_fields.setdefault(child.name, []).extend(loops)
        elif field_values.get(child.name) is None:
            field_values[child.name] = loops[0]
        else:
            self._findings.segment_error(index, segment[0], "5", "occurs too often")

    def _skip(self, segment_id: str) -> None:
        if segment_id in segment_ids(STANDARDS[self._kind].body):
            self._findings.segment_error(self._index, segment_id, "2", "is not expected here")
        elif SEGMENT_ID.fullmatch(segment_id):
            self._findings.note(f"Not read: {segment_id}")
        else:
            self._findings.segment_error(self._index, segment_id, "1", "is not a known segment")

    def _fill(self, layout: Layout, segment: Elements, field_values: dict[str, Any], shift: int = 0) -> None:
        """Read the fields of one segment. `shift` is the distance of a packed item from the first one."""
        segment_id, size = segment[0], len(segment)
        if segment_id in SERVICE_FORMS:
            field_values["form"] = segment_id
        for slot in layout.slots[segment_id]:
            value = self._value(slot, segment) if slot.element < size else ""
            if not value:
                if slot.required:
                    self._findings.element_error(
                        self._index, (slot.element + shift, slot.component), "1", "is missing"
                    )
            elif slot.type is str or not isinstance(value, str):
                field_values[slot.name] = value
            else:
                convert, code, reason = _CONVERSIONS[slot.type]
                field_values[slot.name] = convert(value)
                if field_values[slot.name] is None:
                    self._findings.element_error(
                        self._index, (slot.element + shift, slot.component), code, reason, value
                    )
        self._report_unread(layout, segment)

    def _value(self, slot: Slot, segment: Elements) -> str | tuple[str, ...]:
        text = segment[slot.element]
        if slot.last_element:
            return _trimmed(segment[slot.element : slot.last_element + 1])
        if slot.repeats:
            return _trimmed(
                text.split(self._delimiters.repetition) if self._delimiters.repetition else [text]
            )
        if not slot.component:
            return text.strip()
        parts = text.split(self._delimiters.component)
        if slot.last_component:
            return _trimmed(parts[slot.component - 1 : slot.last_component])
        return element(parts, slot.component - 1)

    def _report_unread(self, layout: Layout, segment: Elements) -> None:
        segment_id, separator = segment[0], self._delimiters.component
        used_components = layout.used[segment_id]
        for number in range(1, len(segment)):
            text = segment[number]
            if not text or (segment_id == "HL" and number <= 4):
                continue
            if number not in used_components:
                if text.strip() not in ("", layout.fixed.get(segment_id, {}).get(number)):
                    self._findings.note(f"Not read: {segment_id}{number:02}")
            elif (components := used_components[number]) is not None:
                for position, part in enumerate(text.split(separator), 1):
                    if part and position not in components:
                        self._findings.note(f"Not read: {segment_id}{number:02}-{position}")

    def _nest(self, levels: Sequence[Level]) -> tuple[Level, ...]:
        """Arrange the levels by HL01 and HL02. A level with a wrong parent is reported and stays at the top."""
        allowed_parents = _PARENTS.get(self._kind) or _PARENTS["837"]
        indexes_by_number: dict[str, int] = {}
        children: dict[int | None, list[int]] = {None: []}
        path: list[int] = []
        for level_index, (level, segment_index) in enumerate(zip(levels, self._level_starts, strict=True)):
            number, parent_number = (element(self._segments[segment_index], position) for position in (1, 2))
            parent_index = indexes_by_number.get(parent_number)
            if (
                parent_index is not None
                and level.level == levels[parent_index].level == "SS"
                and len(path) > 1
            ):
                self._findings.note(
                    "A service level names another service as its parent. It was read as a sibling."
                )
                parent_index = path[-2]
            if not number or number in indexes_by_number:
                self._findings.element_error(segment_index, (1, 0), "7", "must be a new number", number)
            if level.level not in allowed_parents:
                self._findings.element_error(
                    segment_index, (3, 0), "7", "is not a level of this transaction", level.level
                )
                parent_index = None
            elif (
                (parent_index is None and parent_number)
                or (parent_index is not None and parent_index not in path)
                or ("" if parent_index is None else levels[parent_index].level)
                not in allowed_parents[level.level]
            ):
                self._findings.element_error(
                    segment_index, (2, 0), "7", "does not name this level's parent", parent_number
                )
                parent_index = None
            path = [*path[: 0 if parent_index is None else path.index(parent_index) + 1], level_index]
            indexes_by_number[number] = level_index
            children.setdefault(parent_index, []).append(level_index)

        def build_level(level_index: int) -> Level:
            return replace(
                levels[level_index], children=tuple(map(build_level, children.get(level_index, ())))
            )

        return tuple(map(build_level, children[None]))


@cache
def _union(outer_ids: frozenset[str], own_ids: frozenset[str]) -> frozenset[str]:
    return outer_ids | own_ids


def _trimmed(parts: list[str]) -> tuple[str, ...]:
    parts = [part.strip() for part in parts]
    while parts and not parts[-1]:
        parts.pop()
    return tuple(parts)
