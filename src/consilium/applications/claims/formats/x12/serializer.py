"""Turn the typed content of a transaction into segments."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable
from datetime import date
from decimal import Decimal
from itertools import groupby
from typing import Any, Final

from consilium.applications.claims.errors import X12_UNWRITABLE
from consilium.applications.claims.formats.x12.claim_rules import SERVICE_SEGMENTS
from consilium.applications.claims.formats.x12.layout import SERVICE_FORMS, Layout, Slot, layout_of
from consilium.applications.claims.formats.x12.model.base import Kind, Level, Loop
from consilium.applications.claims.formats.x12.model.segments import (
    DIAGNOSIS_QUALIFIERS,
    Code,
    Service,
    day_text,
)
from consilium.applications.claims.formats.x12.syntax import CONTROL_CHARACTER, Elements

COMPONENT: Final = "\x01"
REPETITION: Final = "\x02"
"""These placeholders represent the separators until the writer chooses them. No value can contain them."""

_PROSE: Final = frozenset(
    {"name", "given", "middle", "street", "city", "text", "message", "description", "plan"}
)
"""The fields that lose their accents, because X12's character set has none. Identifiers are never changed."""
_PLAIN_LETTERS: Final = str.maketrans(
    dict(zip("ØøŁłĐđı‘’“”–—", "OoLlDdi''\"\"--", strict=True))
    | {"ß": "ss", "Æ": "AE", "æ": "ae", "Œ": "OE", "œ": "oe"}
)
_EMPTY: Final = (None, "", ())


def without_accents(text: str) -> str:
    """Remove the accents from a text if the result is pure ASCII. Otherwise return the text unchanged."""
    decomposed_text = unicodedata.normalize("NFKD", text.translate(_PLAIN_LETTERS))
    unaccented_text = "".join(
        character for character in decomposed_text if not unicodedata.combining(character)
    )
    return unaccented_text if unaccented_text.isascii() else text


class Serializer:
    """Writes one transaction, and numbers its levels."""

    def __init__(self, kind: Kind) -> None:
        self._kind = kind
        self._segments: list[Elements] = []
        self._levels = 0

    def segments(self, body: Loop) -> list[Elements]:
        """Return the segments between ST and SE."""
        self._write(body)
        return self._segments

    def _write(self, loop: Loop, parent_number: str = "") -> None:
        layout = layout_of(type(loop))
        order = ((self._kind.startswith("837") and loop.ORDER_837) or loop.ORDER).split()
        for segment_id in layout.accepts.difference(order):
            if self._has_content(loop, layout, segment_id):
                raise X12_UNWRITABLE(f"{order[0]} cannot be followed by {segment_id} in a {self._kind}")
        form, start = self._form(loop, layout), len(self._segments)
        for segment_id in order:
            if segment_id in SERVICE_FORMS and form:
                if segment_id == form:
                    self._segments.append(_segment(loop, layout, form))
            elif segment_id in layout.children:
                self._write_children(loop, layout, segment_id)
            elif segment_id in layout.details:
                self._segments += _details(loop, segment_id)
            elif segment_id in layout.slots and (
                segment_id == order[0] or self._has_content(loop, layout, segment_id)
            ):
                self._segments.append(_segment(loop, layout, segment_id))
        if isinstance(loop, Level):
            self._levels += 1
            number = str(self._levels)
            self._segments[start] = [
                "HL",
                number,
                parent_number,
                *self._segments[start][3:],
                *self._child_code(loop),
            ]
            for child in loop.children:
                self._write(child, number)

    def _child_code(self, level: Level) -> list[str]:
        """Return the HL04 element, which says whether a level has children. Status transactions omit it at the lowest
        level.
        """
        if self._kind in ("276", "277", "277CA") and level.level in ("23", "PT"):
            return []
        return ["1" if level.children else "0"]

    def _has_content(self, loop: Loop, layout: Layout, segment_id: str) -> bool:
        if segment_id in ("LS", "LE"):
            segment_id = "NM1"  # They enclose the parties of a benefit.
        if segment_id in layout.details:
            return bool(_details(loop, segment_id))
        fields = layout.slots.get(segment_id) or layout.children.get(segment_id, [])
        return any(getattr(loop, layout_field.name) not in _EMPTY for layout_field in fields)

    def _form(self, loop: Loop, layout: Layout) -> str:
        """Return the id of the segment (SV1, SV2 or SV3) in which a service is written, or an empty string if the loop
        is not a service.
        """
        if not isinstance(loop, Service):
            return ""
        form = loop.form or SERVICE_SEGMENTS.get(self._kind, "SV1")
        if form not in SERVICE_FORMS:
            raise X12_UNWRITABLE("the form of a service must be SV1, SV2 or SV3")
        supported_fields = {slot.name for slot in layout.slots[form]}
        for slot in (slot for other_form in SERVICE_FORMS for slot in layout.slots[other_form]):
            if slot.name not in supported_fields and getattr(loop, slot.name) not in _EMPTY:
                raise X12_UNWRITABLE(f"{form} has no element for a service's {slot.name}")
        return form

    def _write_children(self, loop: Loop, layout: Layout, segment_id: str) -> None:
        if segment_id in SERVICE_FORMS[1:]:
            return  # The service was written at the place of SV1, in its own form.
        for child in layout.children[segment_id]:
            value = getattr(loop, child.name)
            items = value if child.many else () if value is None else (value,)
            if child.type.PACKED:
                self._write_packed(items, layout_of(child.type), child.type.PACKED)
            else:
                for item in items:
                    self._write(item)

    def _write_packed(self, items: Iterable[Loop], layout: Layout, packing: tuple[int, int, int]) -> None:
        """Write consecutive items that belong together in one segment."""
        first_position, width, items_max = packing
        item_segments = ((item, _segment(item, layout, layout.starts[0])) for item in items)
        for _, group in groupby(
            item_segments, lambda pair: (pair[1][:first_position], self._code_list(pair[0]))
        ):
            segments = [segment + [""] * (first_position + width - len(segment)) for _, segment in group]
            for start in range(0, len(segments), items_max):
                tails = (
                    element_text
                    for segment in segments[start : start + items_max]
                    for element_text in segment[first_position:]
                )
                self._segments.append(_without_trailing([*segments[0][:first_position], *tails]))

    def _code_list(self, item: Loop) -> str:
        """Return the key that groups codes into HI segments. Only codes with the same key can share a segment."""
        if not isinstance(item, Code) or not self._kind.startswith("837"):
            return ""
        return "" if self._kind != "837I" and item.qualifier in DIAGNOSIS_QUALIFIERS else item.qualifier


def _details(loop: Loop, segment_id: str) -> list[Elements]:
    return [
        [
            segment_id,
            *(COMPONENT.join(_text(part, segment_id) for part in parts) for parts in detail_segment.elements),
        ]
        for detail_segment in getattr(loop, "details", ())
        if detail_segment.id == segment_id
    ]


def _segment(loop: Loop, layout: Layout, segment_id: str) -> Elements:
    cells = {(number, 1): value for number, value in layout.fixed.get(segment_id, {}).items()}
    for slot in layout.slots[segment_id]:
        if (value := getattr(loop, slot.name)) not in _EMPTY:
            cells.update(_cells(slot, value, f"{segment_id}{slot.element:02}"))
    elements: list[list[str]] = [[segment_id]]
    for (number, component), text in sorted(cells.items()):
        elements += [[] for _ in range(number + 1 - len(elements))]
        elements[number] += [""] * (component - 1 - len(elements[number])) + [text]
    return _without_trailing([COMPONENT.join(parts).rstrip(COMPONENT) for parts in elements])


def _cells(slot: Slot, value: Any, location: str) -> dict[tuple[int, int], str]:
    """Return the texts of a field by element and component."""
    items = value if isinstance(value, tuple) else (value,)
    texts = [_text(item, location, is_prose=slot.name in _PROSE) for item in items]
    if slot.repeats:
        return {(slot.element, 1): REPETITION.join(texts)}
    capacity = max(slot.last_element - slot.element, slot.last_component - slot.component, 0) + 1
    if len(texts) > capacity:
        raise X12_UNWRITABLE(f"{location} has room for {capacity} values of {slot.name}")
    if slot.last_element:
        return {(slot.element + offset, 1): text for offset, text in enumerate(texts)}
    return {(slot.element, (slot.component or 1) + offset): text for offset, text in enumerate(texts)}


def _text(value: str | int | Decimal | date, location: str, *, is_prose: bool = False) -> str:
    if isinstance(value, date):
        return day_text(value)
    if not isinstance(value, str):
        return format(value, "f") if isinstance(value, Decimal) else str(value)
    if is_prose and not value.isascii():
        value = without_accents(value)
    if CONTROL_CHARACTER.search(value):
        raise X12_UNWRITABLE(f"{location} contains a line break or another control character")
    return value.strip()


def _without_trailing(segment: Elements) -> Elements:
    while not segment[-1]:
        segment.pop()
    return segment
