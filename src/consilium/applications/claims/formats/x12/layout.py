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

_POSITION: Final = re.compile(r"(\w{2,3})(\d\d)(?:-(\d\d)|\.(\d)(?:-(\d))?|(\^))?")


@dataclass(frozen=True, slots=True)
class Slot:
    """The position of a model field's value in an X12 segment."""

    name: str
    type: type
    required: bool
    element: int
    last_element: int
    """The last element of a range, if the field is a tuple of several X12 elements, and otherwise 0."""
    component: int
    last_component: int
    """The last component of a range, if the field is a tuple of several components, and otherwise 0."""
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
    """The mapping from the segments of an X12 loop to the fields of its model class, by segment id."""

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
    """Return the mapping between X12 segments and the fields of a model class, compiled from its annotations."""
    order = loop.ORDER.split()
    layout = Layout(starts=SERVICE_FORMS if order[0] in SERVICE_FORMS else (order[0],))
    hints = get_type_hints(loop, include_extras=True)
    for model_field in fields(loop):
        if get_origin(hints[model_field.name]) is Annotated:
            _add_field(
                layout,
                model_field.name,
                *get_args(hints[model_field.name]),
                required=model_field.required,
                default=model_field.default,
            )
    for position, value in loop.FIXED.items():
        layout.fixed.setdefault(position[:-2], {})[int(position[-2:])] = value
        layout.slots.setdefault(position[:-2], [])
    layout.used = {segment_id: _used_components(slots) for segment_id, slots in layout.slots.items()}
    layout.accepts = frozenset({*layout.slots, *layout.children, *layout.details} - {*layout.starts})
    return layout


@cache
def segment_ids(loop: type[Loop]) -> frozenset[str]:
    """Return the ids of all segments that can occur in a loop, at any depth."""
    nested = (child.type for children in layout_of(loop).children.values() for child in children)
    return frozenset(loop.ORDER.split()).union(*map(segment_ids, nested))


def _add_field(
    layout: Layout, name: str, type_hint: Any, positions: str, *, required: bool, default: Any
) -> None:
    is_tuple = get_origin(type_hint) is tuple
    item_type = type_hint
    if is_tuple or isinstance(type_hint, UnionType):
        item_type = next(
            type_argument for type_argument in get_args(type_hint) if type_argument is not NoneType
        )
    blank = () if is_tuple else "" if item_type is str else None
    if required or default != blank:
        layout.blank[name] = blank
    if item_type is Segment:
        layout.details = frozenset(positions.split())
        return
    for position in positions.split():
        if issubclass(item_type, Loop):
            segment_id, _, qualifier = position.partition("*")
            layout.children.setdefault(segment_id, []).append(
                Child(name, item_type, required, qualifier, is_tuple)
            )
        elif position_match := _POSITION.fullmatch(position):
            segment_id = position_match[1]
            element, last_element, component, last_component = (
                int(group or 0) for group in position_match.groups()[1:5]
            )
            slot = Slot(
                name,
                item_type,
                required,
                element,
                last_element,
                component,
                last_component,
                bool(position_match[6]),
            )
            layout.slots.setdefault(segment_id, []).append(slot)
        else:
            raise TypeError(f"{name} has a malformed X12 position annotation: {position}")
        if required and segment_id not in layout.starts:
            layout.required.append((segment_id, name))


def _used_components(slots: list[Slot]) -> dict[int, frozenset[int] | None]:
    components_by_element: dict[int, frozenset[int] | None] = {}
    for slot in slots:
        if slot.component:
            components = range(slot.component, (slot.last_component or slot.component) + 1)
            components_by_element[slot.element] = (
                components_by_element.get(slot.element) or frozenset()
            ).union(components)
        else:
            components_by_element.update(
                dict.fromkeys(range(slot.element, (slot.last_element or slot.element) + 1))
            )
    return components_by_element
