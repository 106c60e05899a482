"""Convert the effects of events into ledger operations, merging equivalent ones such as commissionings of one lot."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods
from consilium.applications.supply.contract.packs import Span
from consilium.client import registry
from consilium.ledger.api import Operation

SPANS_TOGETHER: Final = 1_000
"""The maximum number of pack ranges in one operation. This is below the contract's limit."""


class PackSelection(NamedTuple):
    """A set of packs by lot id: pack numbers for serialised packs, and quantities for the others."""

    numbered: dict[bytes, list[int]]
    counted: dict[bytes, int]

    def __bool__(self) -> bool:
        return bool(self.numbered or self.counted)


class Move(NamedTuple):
    """A pending operation on goods. `kind` is the operation, and `of` holds its shipment id or reason."""

    kind: str
    of: tuple[Hashable, ...]
    places: PackSelection


Act: TypeAlias = Move | contract.Make | contract.Recall | contract.Lift | contract.Describe


@dataclass
class OutgoingShipment:
    """A shipment that is being prepared: its receiver, whether it is a return, and its contents so far."""

    to: bytes
    is_return: bool
    packs: int = 0
    lots: set[bytes] = field(default_factory=set)
    text: bytes | None = None
    count: int = 0
    """The ledger's count of the contents, including quantities."""


Shipments: TypeAlias = Mapping[bytes, OutgoingShipment]


ORDER: Final = ("receive", "remove", "sell", "send")
"""The order in which merged operations run, so that packs are received before they leave."""


def joined(acts: Iterable[Act]) -> list[Act]:
    """Merge equivalent operations. None of their events may undo another."""
    moves: dict[tuple[str, tuple[Hashable, ...]], PackSelection] = {}
    makes: dict[bytes, contract.Make] = {}
    others: list[Act] = []
    for act in acts:
        if isinstance(act, Move):
            places = moves.setdefault(act[:2], PackSelection({}, {}))
            for lot, numbers in act.places.numbered.items():
                places.numbered.setdefault(lot, []).extend(numbers)
            for lot, count in act.places.counted.items():
                places.counted[lot] = places.counted.get(lot, 0) + count
        elif isinstance(act, contract.Make):
            known = makes.get(act.lot)
            more = act.count + (known.count if known else 0)
            made_of = list(dict.fromkeys([*(known.made_of if known else ()), *act.made_of]))
            makes[act.lot] = msgspec.structs.replace(known or act, count=more, made_of=made_of)
        else:
            others.append(act)
    moved = [Move(*named, places) for named, places in moves.items()]
    moved.sort(key=lambda one: ORDER.index(one.kind) if one.kind in ORDER else 0)
    return [*others, *makes.values(), *moved]


def operations(act: Act, shipments: Shipments) -> list[Operation]:
    """Build the ledger operations for a pending operation, splitting it if its goods do not fit in one."""
    if isinstance(act, Move):
        return [
            registry.operation(f"supply.{act.kind}", _body(act, goods, shipments)) for goods in _goods(act)
        ]
    return [registry.operation(f"supply.{type(act).__name__.lower()}", act)]


def _body(
    act: Move, goods: list[Goods], shipments: Shipments
) -> (
    contract.Send
    | contract.Receive
    | contract.CallOff
    | contract.Sell
    | contract.Reverse
    | contract.Remove
    | contract.Stop
    | contract.Resume
):
    named = act.of[0] if act.of else None
    match act.kind, named:
        case "send", bytes():
            sent = shipments[named]
            return contract.Send(named, sent.to, sent.is_return, goods, sent.text)
        case "receive", bytes():
            return contract.Receive(named, goods)
        case "call_off", bytes():
            return contract.CallOff(named, goods)
        case "sell", None:
            return contract.Sell(goods)
        case "reverse", None:
            return contract.Reverse(goods)
        case "remove", "destroyed" | "used" | "void":
            return contract.Remove(goods, named)
        case "stop", "stolen" | "suspect":
            return contract.Stop(goods, named)
        case "resume", "destroyed" | "stolen" | "suspect" | "used":
            return contract.Resume(goods, named)
    raise ValueError(f"{act.kind} of {named!r}")


def _goods(act: Move) -> Iterator[list[Goods]]:
    """Yield a move's goods in batches that each fit in one operation."""
    every = _each(act.places)
    room = SPANS_TOGETHER
    part: list[Goods] = []
    for goods in every:
        if part and (len(part) == contract.GOODS_MAX or len(goods.places) > room):
            yield part
            part, room = [], SPANS_TOGETHER
        part.append(goods)
        room -= len(goods.places)
    if part:
        yield part


def _each(places: PackSelection) -> Iterator[Goods]:
    for lot, numbers in places.numbered.items():
        spans = iter(spans_of(numbers))
        while some := list(islice(spans, SPANS_TOGETHER)):
            yield Goods(lot, sum(span.count for span in some), some)
    for lot, count in places.counted.items():
        yield Goods(lot, count, [])


def spans_of(numbers: Iterable[int]) -> list[Span]:
    """Group pack numbers into ranges of consecutive numbers."""
    spans: list[Span] = []
    first = count = 0
    for number in sorted(set(numbers)):
        if count and number == first + count:
            count += 1
            continue
        if count:
            spans.append(Span(first, count))
        first, count = number, 1
    if count:
        spans.append(Span(first, count))
    return spans
