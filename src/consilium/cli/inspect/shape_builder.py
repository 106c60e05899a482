"""Derive shapes (see `shapes`) from the program's wire types, for `consilium inspect` and the JavaScript client."""

from __future__ import annotations

from typing import Any, Final, cast

import msgspec
from msgspec import inspect

from consilium.contracts.kernel.operation import Contract
from consilium.ledger.codec import UINT_MAX

SHAPES_BY_LENGTH: Final = {16: "id", 32: "digest", 64: "signature"}


class ShapeBuilder:
    """Collects the field layouts (shapes) of wire types under unique names, each of which begins with `prefix`."""

    def __init__(self, prefix: str = "") -> None:
        self.prefix = prefix
        self.operations: dict[str, tuple[list[str], list[str]]] = {}
        self.events: dict[str, list[str]] = {}
        self.state: dict[str, list[str]] = {}
        self.tags: dict[str, Any] = {}
        self.defaults: dict[str, dict[str, Any]] = {}
        self.kinds: dict[str, type] = {}
        self._types: dict[str, dict[str, Any]] = {}

    def types(self) -> dict[str, dict[str, Any]]:
        """Return the fields of each structure, in order."""
        return self._types

    def add_contract(self, contract: Contract) -> None:
        """Record the types of a contract's operations, events and state. Add the newest version first."""
        for spec in contract.operations:
            bodies, results = self.operations.setdefault(spec.name, ([], []))
            self._append(bodies, spec.body)
            if spec.result is not None:
                self._append(results, spec.result)
        for event in contract.events:
            self._append(self.events.setdefault(event.name, []), event.data)
        for slot in contract.slots:
            self._append(self.state.setdefault(slot.prefix.hex(), []), slot.kind)

    def _append(self, names: list[str], struct_type: type) -> None:
        if (name := self.name(struct_type)) not in names:
            names.append(name)

    def name(self, struct_type: type, name: str | None = None) -> str:
        """Record a structure and return its name. If the name is taken, parts of the module's path qualify it."""
        for known_name, known_type in self.kinds.items():
            if known_type is struct_type:
                return known_name
        name = name or self.prefix + struct_type.__name__
        modules = struct_type.__module__.split(".")
        while name in self.kinds:
            name = f"{modules.pop()}.{name}"
        self.kinds[name] = struct_type
        struct_info = cast(inspect.StructType, inspect.type_info(struct_type))
        if struct_info.tag is not None:
            self.tags[name] = struct_info.tag
        defaults = {field.name: _default(field) for field in struct_info.fields}
        defaults = {field_name: default for field_name, default in defaults.items() if default is not None}
        if defaults:
            self.defaults[name] = defaults
        self._types[name] = {field.name: self.shape(field.type) for field in struct_info.fields}
        return name

    def shape(self, type_info: inspect.Type) -> Any:
        """Return the shape of a field's type. Raises TypeError if the notation cannot express it."""
        match type_info:
            case inspect.StructType():
                return self.name(type_info.cls)
            case inspect.BoolType():
                return "bool"
            case inspect.LiteralType():
                return ["one", *type_info.values]
            case inspect.BytesType():
                min_length, max_length = type_info.min_length or 0, type_info.max_length
                return (
                    SHAPES_BY_LENGTH[min_length]
                    if min_length == max_length and min_length in SHAPES_BY_LENGTH
                    else ["bytes", min_length, max_length]
                )
            case inspect.StrType():
                pattern = [] if type_info.pattern is None else [type_info.pattern]
                return ["text", type_info.min_length or 0, type_info.max_length, *pattern]
            case inspect.IntType():
                is_uint = (type_info.ge, type_info.le, type_info.lt) == (0, UINT_MAX, None)
                return (
                    "uint"
                    if is_uint
                    else ["int", type_info.ge, type_info.le if type_info.lt is None else type_info.lt - 1]
                )
            case inspect.ListType() | inspect.VarTupleType():
                return [
                    "list",
                    self.shape(type_info.item_type),
                    type_info.min_length or 0,
                    type_info.max_length,
                ]
            case inspect.TupleType():
                return ["row", *(self.shape(element_type) for element_type in type_info.item_types)]
            case inspect.UnionType():
                member_types = [
                    member for member in type_info.types if not isinstance(member, inspect.NoneType)
                ]
                literals = [
                    value
                    for member in member_types
                    if isinstance(member, inspect.LiteralType)
                    for value in member.values
                ]
                if len(member_types) == 1:
                    union_shape = self.shape(member_types[0])
                elif all(isinstance(member, inspect.LiteralType) for member in member_types):
                    union_shape = ["one", *literals]
                else:
                    union_shape = ["any", *(self.shape(member) for member in member_types)]
                return union_shape if len(member_types) == len(type_info.types) else ["maybe", union_shape]
        raise TypeError(f"no shape describes the type {type_info}")


def _default(field: inspect.Field) -> Any:
    if field.default is not msgspec.NODEFAULT:
        return list(field.default) if isinstance(field.default, tuple) else field.default
    return field.default_factory() if field.default_factory is not msgspec.NODEFAULT else None
