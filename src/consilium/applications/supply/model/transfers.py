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

SPANS_PER_OPERATION: Final = 1_000
"""The maximum number of pack ranges in one operation. This is below the contract's limit."""


class PackSelection(NamedTuple):
    """A set of packs by lot id: pack numbers for serialised packs, and quantities for the others."""

    numbers_by_lot: dict[bytes, list[int]]
    counts_by_lot: dict[bytes, int]

    def __bool__(self) -> bool:
        return bool(self.numbers_by_lot or self.counts_by_lot)


class Move(NamedTuple):
    """A pending operation on goods. `kind` is the operation, and `of` holds its shipment id or reason."""

    kind: str
    of: tuple[Hashable, ...]
    selection: PackSelection


PendingOperation: TypeAlias = Move | contract.Make | contract.Recall | contract.Lift | contract.Describe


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


def merge_operations(pending_operations: Iterable[PendingOperation]) -> list[PendingOperation]:
    """Merge equivalent operations. The caller must not pass events that undo each other."""
    selections_by_move: dict[tuple[str, tuple[Hashable, ...]], PackSelection] = {}
    makes_by_lot: dict[bytes, contract.Make] = {}
    other_operations: list[PendingOperation] = []
    for operation in pending_operations:
        if isinstance(operation, Move):
            selection = selections_by_move.setdefault(operation[:2], PackSelection({}, {}))
            for lot_id, pack_numbers in operation.selection.numbers_by_lot.items():
                selection.numbers_by_lot.setdefault(lot_id, []).extend(pack_numbers)
            for lot_id, count in operation.selection.counts_by_lot.items():
                selection.counts_by_lot[lot_id] = selection.counts_by_lot.get(lot_id, 0) + count
        elif isinstance(operation, contract.Make):
            earlier_make = makes_by_lot.get(operation.lot)
            total_count = operation.count + (earlier_make.count if earlier_make else 0)
            made_of = list(
                dict.fromkeys([*(earlier_make.made_of if earlier_make else ()), *operation.made_of])
            )
            makes_by_lot[operation.lot] = msgspec.structs.replace(
                earlier_make or operation, count=total_count, made_of=made_of
            )
        else:
            other_operations.append(operation)
    merged_moves = [Move(*move_key, selection) for move_key, selection in selections_by_move.items()]
    merged_moves.sort(key=lambda move: ORDER.index(move.kind) if move.kind in ORDER else 0)
    return [*other_operations, *makes_by_lot.values(), *merged_moves]


def operations(pending_operation: PendingOperation, shipments: Shipments) -> list[Operation]:
    """Build the ledger operations for a pending operation, splitting it if its goods do not fit in one."""
    if isinstance(pending_operation, Move):
        return [
            registry.operation(f"supply.{pending_operation.kind}", _body(pending_operation, goods, shipments))
            for goods in _goods_batches(pending_operation)
        ]
    return [registry.operation(f"supply.{type(pending_operation).__name__.lower()}", pending_operation)]


def _body(
    move: Move, goods: list[Goods], shipments: Shipments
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
    id_or_reason = move.of[0] if move.of else None
    match move.kind, id_or_reason:
        case "send", bytes():
            shipment = shipments[id_or_reason]
            return contract.Send(id_or_reason, shipment.to, shipment.is_return, goods, shipment.text)
        case "receive", bytes():
            return contract.Receive(id_or_reason, goods)
        case "call_off", bytes():
            return contract.CallOff(id_or_reason, goods)
        case "sell", None:
            return contract.Sell(goods)
        case "reverse", None:
            return contract.Reverse(goods)
        case "remove", "destroyed" | "used" | "void":
            return contract.Remove(goods, id_or_reason)
        case "stop", "stolen" | "suspect":
            return contract.Stop(goods, id_or_reason)
        case "resume", "destroyed" | "stolen" | "suspect" | "used":
            return contract.Resume(goods, id_or_reason)
    raise ValueError(f"{move.kind} of {id_or_reason!r}")


def _goods_batches(move: Move) -> Iterator[list[Goods]]:
    """Yield a move's goods in batches that each fit in one operation."""
    all_goods = _iter_goods(move.selection)
    spans_left = SPANS_PER_OPERATION
    batch: list[Goods] = []
    for goods in all_goods:
        if batch and (len(batch) == contract.GOODS_MAX or len(goods.places) > spans_left):
            yield batch
            batch, spans_left = [], SPANS_PER_OPERATION
        batch.append(goods)
        spans_left -= len(goods.places)
    if batch:
        yield batch


def _iter_goods(selection: PackSelection) -> Iterator[Goods]:
    for lot_id, pack_numbers in selection.numbers_by_lot.items():
        spans = iter(spans_of(pack_numbers))
        while span_batch := list(islice(spans, SPANS_PER_OPERATION)):
            yield Goods(lot_id, sum(span.count for span in span_batch), span_batch)
    for lot_id, count in selection.counts_by_lot.items():
        yield Goods(lot_id, count, [])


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
