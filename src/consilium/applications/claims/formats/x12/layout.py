"""Compile the annotations of the model into the tables that the reader and the writer use."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Final, get_args, get_origin, get_type_hints

from msgspec.structs import fields

from consilium.applications.claims.formats.x12.model.base import Loop, Segment

SERVICE_FORMS: Final = ("SV1", "SV2", "SV3")

_PLACE: Final = re.compile(r"(\w{2,3})(\d\d)(?:-(\d\d)|\.(\d)(?:-(\d))?|(\^))?")


@dataclass(frozen=True, slots=True)
class Slot:
    """The place of a field's value in a segment."""

    name: str
    type: type
    required: bool
    element: int
    last_element: int
    """If it is not 0, the field is a tuple of the elements up to this one."""
    component: int
    last_component: int
    """If it is not 0, the field is a tuple of the components up to this one."""
    repeats: bool


@dataclass(frozen=True, slots=True)
class Child:
    """A field that holds nested loops."""

    name: str
    type: type[Loop]
    required: bool
    qualifier: str
    many: bool


@dataclass(slots=True)
class Layout:
    """Where the fields of a loop are, by segment id."""

    starts: tuple[str, ...]
    slots: dict[str, list[Slot]] = field(default_factory=dict)
    fixed: dict[str, dict[int, str]] = field(default_factory=dict)
    children: dict[str, list[Child]] = field(default_factory=dict)
    details: frozenset[str] = frozenset()
    blank: dict[str, Any] = field(default_factory=dict)
    """The values of absent fields. The reader never applies a default that the file does not state."""
    required: list[tuple[str, str]] = field(default_factory=list)
    """The segment id and the name of each required field outside the first segment."""
    used: dict[str, dict[int, frozenset[int] | None]] = field(default_factory=dict)
    """The components that are read of each element, or None if the whole element is read."""
    accepts: frozenset[str] = frozenset()


@cache
def layout_of(loop: type[Loop]) -> Layout:
    """Return the layout of a class of the model."""
    order = loop.ORDER.split()
    layout = Layout(starts=SERVICE_FORMS if order[0] in SERVICE_FORMS else (order[0],))
    hints = get_type_hints(loop, include_extras=True)
    for one in fields(loop):
        if get_origin(hints[one.name]) is Annotated:
            _add_field(
                layout, one.name, *get_args(hints[one.name]), required=one.required, default=one.default
            )
    for place, value in loop.FIXED.items():
        layout.fixed.setdefault(place[:-2], {})[int(place[-2:])] = value
        layout.slots.setdefault(place[:-2], [])
    layout.used = {segment_id: _used(slots) for segment_id, slots in layout.slots.items()}
    layout.accepts = frozenset({*layout.slots, *layout.children, *layout.details} - {*layout.starts})
    return layout


@cache
def segment_ids(loop: type[Loop]) -> frozenset[str]:
    """Return the ids of all segments that can occur in a loop, at any depth."""
    nested = (child.type for children in layout_of(loop).children.values() for child in children)
    return frozenset(loop.ORDER.split()).union(*map(segment_ids, nested))


def _add_field(layout: Layout, name: str, hint: Any, places: str, *, required: bool, default: Any) -> None:
    many = get_origin(hint) is tuple
    item = hint
    if many or isinstance(hint, UnionType):
        item = next(one for one in get_args(hint) if one is not NoneType)
    blank = () if many else "" if item is str else None
    if required or default != blank:
        layout.blank[name] = blank
    if item is Segment:
        layout.details = frozenset(places.split())
        return
    for place in places.split():
        if issubclass(item, Loop):
            segment_id, _, qualifier = place.partition("*")
            layout.children.setdefault(segment_id, []).append(Child(name, item, required, qualifier, many))
        elif found := _PLACE.fullmatch(place):
            segment_id = found[1]
            element, last, component, last_component = (int(one or 0) for one in found.groups()[1:5])
            slot = Slot(name, item, required, element, last, component, last_component, bool(found[6]))
            layout.slots.setdefault(segment_id, []).append(slot)
        else:
            raise TypeError(f"{name} has the malformed place {place}")
        if required and segment_id not in layout.starts:
            layout.required.append((segment_id, name))


def _used(slots: list[Slot]) -> dict[int, frozenset[int] | None]:
    used: dict[int, frozenset[int] | None] = {}
    for slot in slots:
        if slot.component:
            components = range(slot.component, (slot.last_component or slot.component) + 1)
            used[slot.element] = (used.get(slot.element) or frozenset()).union(components)
        else:
            used.update(dict.fromkeys(range(slot.element, (slot.last_element or slot.element) + 1)))
    return used
