"""The items of a FHIRPath collection: FHIR elements with their R4 types."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import cache
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from consilium.formats.fhir import definitions
from consilium.formats.views.limits import EvaluationError

PRIMITIVE_BASES: Final[Mapping[str, str]] = {
    **dict.fromkeys(("boolean", "integer", "integer64", "decimal", "string", "uri", "xhtml"), "Element"),
    **dict.fromkeys(("base64Binary", "date", "dateTime", "instant", "time"), "Element"),
    **dict.fromkeys(("code", "id", "markdown"), "string"),
    **dict.fromkeys(("canonical", "oid", "url", "uuid"), "uri"),
    **dict.fromkeys(("positiveInt", "unsignedInt"), "integer"),
}
SYSTEM_TYPES: Final[Mapping[str, str]] = {
    name[0].upper() + name[1:]: name
    for name in ("boolean", "integer", "decimal", "string", "date", "dateTime", "time")
}
_QUANTITIES: Final = frozenset({"Age", "Count", "Distance", "Duration"})
_JSON_TYPES: Final[Mapping[type, str]] = {bool: "boolean", int: "integer", Decimal: "decimal", str: "string"}


class Item(NamedTuple):
    """A JSON value and its FHIR type, which is empty if R4 does not define the element.

    `element` holds a primitive's id and extensions. A primitive that has only those has the value None.
    """

    value: Any
    type: str
    element: Mapping[str, Any] | None = None


def item_of(value: Any, type_name: str = "", element: Any = None) -> Item:
    """Wrap a JSON value that the definitions declare to be of type `type_name`."""
    if isinstance(value, float):
        value = Decimal(repr(value))
    elif isinstance(value, dict) and isinstance(value.get("resourceType"), str):
        type_name = value["resourceType"]
    return Item(
        value, type_name or _JSON_TYPES.get(type(value), ""), element if isinstance(element, dict) else None
    )


def boolean(value: bool | None) -> list[Item]:
    """Return the collection for a truth value. None is the empty collection."""
    return [] if value is None else [Item(value, "boolean")]


def is_number(value: object) -> bool:
    """Return whether a value is an integer or a decimal."""
    return isinstance(value, int | Decimal) and not isinstance(value, bool)


def single(items: Sequence[Item], operation: str) -> Item | None:
    """Return the only item, or None if there is no value. `operation` names the operator or function that needs it."""
    if len(items) > 1:
        raise EvaluationError(f"{operation} needs one value and got several")
    return items[0] if items and items[0].value is not None else None


def truth(items: Sequence[Item], operation: str) -> bool | None:
    """Convert a collection to a truth value. A single item that is not a boolean is true."""
    item = single(items, operation)
    return None if item is None else item.value is not False


def is_known_type(name: str) -> bool:
    """Return whether FHIR R4 has a type of this name."""
    return name in PRIMITIVE_BASES or name in definitions.types()


def has_type(item: Item, name: str) -> bool:
    """Return whether an item is of a type or of one derived from it."""
    if name in (item.type, PRIMITIVE_BASES.get(item.type)):
        return True
    if name in ("Resource", "DomainResource"):
        is_plain = item.type in ("Binary", "Bundle", "Parameters")
        return item.type in definitions.resource_types() and (name == "Resource" or not is_plain)
    if name == "Element":
        return item.type not in definitions.resource_types()
    return (name == "Quantity" and item.type in _QUANTITIES) or (
        name == "BackboneElement" and "." in item.type
    )


def children(item: Item, name: str) -> list[Item]:
    """Return an item's child elements with this name. The name of a choice element, such as `value`, matches all its
    types.
    """
    parent = item.value if isinstance(item.value, dict) else item.element
    if not parent:
        return []
    types_by_key = _keys(item.type if item.type in definitions.types() else "Element").get(name, {name: ""})
    child_items: list[Item] = []
    for key in (
        types_by_key
        if len(types_by_key) == 1
        else [json_key for json_key in types_by_key if json_key in parent or f"_{json_key}" in parent]
    ):
        pairs = zip_longest(_as_list(parent.get(key)), _as_list(parent.get(f"_{key}")))
        child_items += [
            item_of(value, types_by_key[key], companion)
            for value, companion in pairs
            if value is not None or companion
        ]
    return child_items


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


@cache
def _keys(type_name: str) -> Mapping[str, Mapping[str, str]]:
    """Map each element name of a type to its JSON keys and their types."""
    keys: dict[str, dict[str, str]] = {}
    for key, member in definitions.types()[type_name].members.items():
        for name in (key, member.name.removesuffix("[x]")):
            keys.setdefault(name, {})[key] = member.type
    return keys
