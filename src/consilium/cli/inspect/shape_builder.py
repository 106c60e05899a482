"""Derive shapes (see `shapes`) from the program's wire types, for `consilium inspect` and the JavaScript client."""

from __future__ import annotations

from typing import Any, Final, cast

import msgspec
from msgspec import inspect

from consilium.contracts.kernel.operation import Contract
from consilium.ledger.codec import UINT_MAX

BYTES: Final = {16: "id", 32: "digest", 64: "signature"}


class ShapeBuilder:
    """Collects the shapes of structures under unique names, each of which begins with `prefix`."""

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

    def _append(self, names: list[str], kind: type) -> None:
        if (name := self.name(kind)) not in names:
            names.append(name)

    def name(self, kind: type, name: str | None = None) -> str:
        """Record a structure and return its name. If the name is taken, parts of the module's path qualify it."""
        for known, one in self.kinds.items():
            if one is kind:
                return known
        name = name or self.prefix + kind.__name__
        modules = kind.__module__.split(".")
        while name in self.kinds:
            name = f"{modules.pop()}.{name}"
        self.kinds[name] = kind
        found = cast(inspect.StructType, inspect.type_info(kind))
        if found.tag is not None:
            self.tags[name] = found.tag
        given = {one.name: _default(one) for one in found.fields}
        given = {one: value for one, value in given.items() if value is not None}
        if given:
            self.defaults[name] = given
        self._types[name] = {one.name: self.shape(one.type) for one in found.fields}
        return name

    def shape(self, kind: inspect.Type) -> Any:
        """Return the shape of a field's type. Raises TypeError if the notation cannot express it."""
        match kind:
            case inspect.StructType():
                return self.name(kind.cls)
            case inspect.BoolType():
                return "bool"
            case inspect.LiteralType():
                return ["one", *kind.values]
            case inspect.BytesType():
                least, most = kind.min_length or 0, kind.max_length
                return BYTES[least] if least == most and least in BYTES else ["bytes", least, most]
            case inspect.StrType():
                pattern = [] if kind.pattern is None else [kind.pattern]
                return ["text", kind.min_length or 0, kind.max_length, *pattern]
            case inspect.IntType():
                whole = (kind.ge, kind.le, kind.lt) == (0, UINT_MAX, None)
                return "uint" if whole else ["int", kind.ge, kind.le if kind.lt is None else kind.lt - 1]
            case inspect.ListType() | inspect.VarTupleType():
                return ["list", self.shape(kind.item_type), kind.min_length or 0, kind.max_length]
            case inspect.TupleType():
                return ["row", *(self.shape(one) for one in kind.item_types)]
            case inspect.UnionType():
                some = [one for one in kind.types if not isinstance(one, inspect.NoneType)]
                words = [
                    value for one in some if isinstance(one, inspect.LiteralType) for value in one.values
                ]
                if len(some) == 1:
                    one = self.shape(some[0])
                elif all(isinstance(one, inspect.LiteralType) for one in some):
                    one = ["one", *words]
                else:
                    one = ["any", *(self.shape(one) for one in some)]
                return one if len(some) == len(kind.types) else ["maybe", one]
        raise TypeError(f"no shape describes the type {kind}")


def _default(field: inspect.Field) -> Any:
    if field.default is not msgspec.NODEFAULT:
        return list(field.default) if isinstance(field.default, tuple) else field.default
    return field.default_factory() if field.default_factory is not msgspec.NODEFAULT else None
