"""What browsers know of the code: `web/client/shapes.js` and `web/client/refusals.js`, written whole.

The JavaScript client encodes and decodes by the same types as the program does. A type is written as short as it can be
read: a name, or a list that begins with what it is.

    "id" "digest" "signature"     16, 32 and 64 bytes         "uint" "bool"
    ["int", least, most]          ["text", least, most]       ["bytes", least, most]
    ["one", "deny", "permit"]     ["list", type, least, most] ["maybe", type]
    ["any", "Decided", …]         one of these structures, by its tag
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

import msgspec
from msgspec import inspect

from consilium.appkit import plugins
from consilium.client.crypto import envelope, release, sharing
from consilium.client.documents import share_link
from consilium.client.rpc import local_access_log
from consilium.client.wallet import classes, file
from consilium.contracts.access import accounting
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import Contract
from consilium.contracts.registry import CONTRACTS
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.codec import UINT_MAX
from consilium.ledger.transaction import Transaction

HEAD: Final = "// Written by scripts/docs from the program's own types: never edited by hand.\n"
BYTES: Final = {16: "id", 32: "digest", 64: "signature"}
FURTHER: Final[dict[str, type[msgspec.Struct]]] = {
    "Transaction": Transaction,
    "Line": accounting.Line,
    "ClassMap": classes.ClassMap,
    "Context": envelope.Context,
    "EnvelopeHead": envelope.EnvelopeHead,
    "GuestLetter": share_link.GuestLetter,
    "GuestLetterOwn": share_link.Own,
    "GuestLetterShared": share_link.Shared,
    "ProvedReading": local_access_log.ProvedReading,
    "Release": release.Release,
    "ShareParcel": sharing.ShareParcel,
    "SignedHeader": envelope.SignedHeader,
    "WalletFile": file._File,
    "Wallet1": file._Contents1,
    "Wallet2": file._Contents2,
    "Wallet3": file._Contents,
}
"""What a client needs beside what reaches the chain, and the names that the private ones have there."""


def shapes() -> str:
    """Every type that a client encodes or decodes, and which of them belongs to what."""
    found = Shapes()
    operations, events, state = {}, {}, {}
    contracts: tuple[Contract, ...] = (*CONTRACTS, *plugins.contracts())
    named = {prefix: name.lower() for name, prefix in vars(keys).items() if isinstance(prefix, bytes)}
    for name, kind in FURTHER.items():
        found.name(kind, name)
    for contract in contracts:
        for spec in contract.operations:
            result = None if spec.result is None else found.name(spec.result)
            operations[spec.name] = [found.name(spec.body), result]
        for event in contract.events:
            events[event.name] = found.name(event.data)
        for slot in contract.slots:
            kind = found.name(slot.kind)
            about = [slot.prefix.hex(), list(slot.parts), kind]
            state.setdefault(named.get(slot.prefix, kind.lower()), about)
            if slot.prefix not in named:
                # The short name is another application's as soon as that keeps the same kind of thing.
                state.setdefault(f"{contract.name}.{kind.lower().rpartition('.')[2]}", about)
    return HEAD + "".join(
        f"\n// {said}\nexport const {name} = {{\n{''.join(_rows(table))}}};\n"
        for name, said, table in (
            ("operations", "By an operation's name: the types of its body and of its result.", operations),
            ("events", "By an event's kind: the type of its data.", events),
            (
                "state",
                "By what is kept: the prefix of its keys, the widths of their parts, the value's type.",
                state,
            ),
            ("types", "By a type's name: its fields, in their order.", found.types()),
            ("tags", "What a structure begins with, where it is one of several.", found.tags),
            ("defaults", "What a field has that is not given; else null, where that may be.", found.defaults),
        )
    )


def refusals() -> str:
    """Every refusal: its cause, and what to do."""
    texts = {code: [entry.cause, entry.remedy] for code, entry in sorted(CATALOGUE.items())}
    said = "By a refusal's code: the cause, and what to do."
    return f"{HEAD}\n// {said}\nexport default {{\n{''.join(_rows(texts))}}};\n"


def _rows(table: dict[str, Any]) -> Iterator[str]:
    for name, value in sorted(table.items()):
        yield f"  {json.dumps(name)}: {json.dumps(value, ensure_ascii=False)},\n"


class Shapes:
    """The structures that were met, by the names that they have in a table."""

    def __init__(self) -> None:
        self.tags: dict[str, Any] = {}
        self.defaults: dict[str, dict[str, Any]] = {}
        self.kinds: dict[str, type] = {}
        self._types: dict[str, dict[str, Any]] = {}

    def types(self) -> dict[str, dict[str, Any]]:
        return self._types

    def name(self, kind: type, name: str | None = None) -> str:
        """The structure's name; of those that have the same one, the later have as much of their module's before it as
        tells them apart."""
        for known, one in self.kinds.items():
            if one is kind:
                return known
        name = name or kind.__name__
        modules = kind.__module__.split(".")
        while name in self.kinds:
            name = f"{modules.pop()}.{name}"
        self.kinds[name] = kind
        found = inspect.type_info(kind)
        assert isinstance(found, inspect.StructType)
        if found.tag is not None:
            self.tags[name] = found.tag
        given = {one.name: _default(one) for one in found.fields}
        given = {one: value for one, value in given.items() if value is not None}
        if given:
            self.defaults[name] = given
        self._types[name] = {one.name: self.shape(one.type) for one in found.fields}
        return name

    def shape(self, kind: inspect.Type) -> Any:
        """How a field's type is written."""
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
        raise TypeError(f"browsers know no form of {kind}")


def _default(field: inspect.Field) -> Any:
    if field.default is not msgspec.NODEFAULT:
        return list(field.default) if isinstance(field.default, tuple) else field.default
    return field.default_factory() if field.default_factory is not msgspec.NODEFAULT else None
