"""A shipment's packing list: its packs, lots and cases. It is encrypted for the receiver, and the ledger has its
digest.

`inside` is the one-based index of the enclosing case in the list, or 0 for none. Consecutively numbered packs in
one case form a run.
"""

from __future__ import annotations

import zlib
from typing import Annotated, Final

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.model.gs1_keys import GTIN_DIGITS, LOT_CHARS_MAX, SERIAL_CHARS_MAX
from consilium.applications.supply.model.measures import EXPONENT_MAX
from consilium.client import boxes
from consilium.ledger.api import Refused, codec

LIST_VERSION: Final = 1
MEASURED_VERSION: Final = 2
"""The format version of a list with measured goods. Other lists use version 1, so earlier releases can read them."""
LISTED_MAX: Final = 1_000
"""The maximum number of serialised packs in one list, so that it fits in private data and in one operation."""
CASES_MAX: Final = 2_048
CASE_CHARS_MAX: Final = 2_048
"""The maximum length of a case's name, which can be a URL."""
LOTS_MAX: Final = contract.GOODS_MAX
LIST_BYTES_MAX: Final = 512 * 1024
"""The maximum size of a list after decompression."""

Inside = Annotated[int, msgspec.Meta(ge=0, le=CASES_MAX)]
Gtin = Annotated[str, msgspec.Meta(pattern=rf"^[0-9]{{{GTIN_DIGITS}}}\Z")]
Serial = Annotated[str, msgspec.Meta(min_length=1, max_length=SERIAL_CHARS_MAX)]


class Case(codec.Wire, frozen=True):
    """A case, pallet or crate. `name` is the string form of its key."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=CASE_CHARS_MAX)]
    inside: Inside


class Run(codec.Wire, frozen=True):
    """The serial numbers of consecutive packs, starting with pack number `first`."""

    first: packs.Place
    serials: Annotated[list[Serial], msgspec.Meta(min_length=1, max_length=LISTED_MAX)]
    inside: Inside


class Some(codec.Wire, frozen=True):
    """A quantity of packs that are not identified individually."""

    count: packs.Amount
    inside: Inside


class Lot(codec.Wire, frozen=True):
    """The shipped packs of one lot. `lot` is the lot number that is printed on them."""

    id: codec.Bytes16
    gtin: Gtin
    lot: Annotated[str, msgspec.Meta(max_length=LOT_CHARS_MAX)]
    until_ms: codec.Uint
    told: contract.TrackingMode
    runs: Annotated[list[Run], msgspec.Meta(max_length=LISTED_MAX)]
    amounts: Annotated[list[Some], msgspec.Meta(max_length=CASES_MAX + 1)]


class ShipmentList(codec.Wire, frozen=True):
    """A shipment's packing list: its cases and its lots."""

    version: codec.Uint
    cases: Annotated[list[Case], msgspec.Meta(max_length=CASES_MAX)]
    lots: Annotated[list[Lot], msgspec.Meta(max_length=LOTS_MAX)]


class Measure(codec.Wire, frozen=True):
    """The step in which the ledger counts a measured lot: `10 ** exponent` of `unit`."""

    lot: codec.Bytes16
    unit: Annotated[str, msgspec.Meta(pattern=r"^[A-Z0-9]{2,3}\Z")]
    exponent: Annotated[int, msgspec.Meta(ge=-EXPONENT_MAX, le=EXPONENT_MAX)]


class MeasuredList(ShipmentList, frozen=True):
    """A packing list with measured goods."""

    measures: Annotated[list[Measure], msgspec.Meta(max_length=LOTS_MAX)]


def seal(packing_list: ShipmentList, receiver_key: bytes) -> bytes:
    """Compress a packing list and encrypt it for the receiver's encryption key."""
    return boxes.seal_to(receiver_key, zlib.compress(codec.encode(packing_list)))


def decrypt(ciphertext: bytes, key: boxes.BoxKey) -> ShipmentList:
    """Decrypt and validate a packing list. Raises Refused `sealing.*`, `codec.*`."""
    decompressor = zlib.decompressobj()
    try:
        raw = decompressor.decompress(boxes.open_sealed(key, ciphertext), LIST_BYTES_MAX + 1)
    except zlib.error as error:
        raise Refused("codec.malformed", f"invalid packing list: {error}") from None
    version = codec.leading_version(raw)
    codec.require_known("the packing list", version, MEASURED_VERSION)
    packing_list = codec.decode(
        raw, MeasuredList if version == MEASURED_VERSION else ShipmentList, LIST_BYTES_MAX
    )
    parent_indexes = [case.inside for case in packing_list.cases]
    case_indexes = [run.inside for lot in packing_list.lots for run in lot.runs]
    case_indexes += [amount.inside for lot in packing_list.lots for amount in lot.amounts]
    if max(case_indexes, default=0) > len(parent_indexes) or any(
        parent_index > index for index, parent_index in enumerate(parent_indexes)
    ):
        raise Refused("codec.malformed", "invalid packing list: it refers to a case that it does not contain")
    return packing_list
