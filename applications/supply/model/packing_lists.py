"""The list that travels with goods: which packs of which lots, and what lies in which case. It is sealed to the
receiver, and the ledger knows its digest alone.

A case names the one that it stands in by its place in the list, counted from 1; 0 is none. Packs whose numbers follow
each other in one case are a run.
"""

from __future__ import annotations

import zlib
from typing import Annotated, Final

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract import packs
from consilium.applications.supply.model.gs1_keys import GTIN_DIGITS, LOT_CHARS_MAX, SERIAL_CHARS_MAX
from consilium.client import boxes
from consilium.ledger.api import Refused, codec

LIST_VERSION: Final = 1
LISTED_MAX: Final = 1_000
"""Packs of one list that are told apart. So the list fits into a letter, and their numbers into an operation."""
CASES_MAX: Final = 2_048
CASE_CHARS_MAX: Final = 2_048
"""Of a name: a crate may be called by a web address."""
LOTS_MAX: Final = contract.GOODS_MAX
LIST_BYTES_MAX: Final = 512 * 1024
"""Of a list, unpacked."""

Inside = Annotated[int, msgspec.Meta(ge=0, le=CASES_MAX)]
Gtin = Annotated[str, msgspec.Meta(pattern=rf"^[0-9]{{{GTIN_DIGITS}}}\Z")]
Serial = Annotated[str, msgspec.Meta(min_length=1, max_length=SERIAL_CHARS_MAX)]


class Case(codec.Wire, frozen=True):
    """A case, pallet or crate: `str` of its key."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=CASE_CHARS_MAX)]
    inside: Inside


class Run(codec.Wire, frozen=True):
    """Packs with the numbers from `first` on."""

    first: packs.Place
    serials: Annotated[list[Serial], msgspec.Meta(min_length=1, max_length=LISTED_MAX)]
    inside: Inside


class Some(codec.Wire, frozen=True):
    """So many packs that are not told apart."""

    count: packs.Amount
    inside: Inside


class Lot(codec.Wire, frozen=True):
    """What is there of a lot. `lot` is the lot number on the pack."""

    id: codec.Bytes16
    gtin: Gtin
    lot: Annotated[str, msgspec.Meta(max_length=LOT_CHARS_MAX)]
    until_ms: codec.Uint
    told: contract.Told
    runs: Annotated[list[Run], msgspec.Meta(max_length=LISTED_MAX)]
    amounts: Annotated[list[Some], msgspec.Meta(max_length=CASES_MAX + 1)]


class ShipmentList(codec.Wire, frozen=True):
    """See the module."""

    version: codec.Uint
    cases: Annotated[list[Case], msgspec.Meta(max_length=CASES_MAX)]
    lots: Annotated[list[Lot], msgspec.Meta(max_length=LOTS_MAX)]


def seal(listed: ShipmentList, receiver: bytes) -> bytes:
    """For the institution with that encryption key."""
    return boxes.seal_to(receiver, zlib.compress(codec.encode(listed)))


def opened(sealed: bytes, key: boxes.BoxKey) -> ShipmentList:
    """What `seal` made. Raises Refused `sealing.*`, `codec.*`."""
    unpacking = zlib.decompressobj()
    try:
        raw = unpacking.decompress(boxes.open_sealed(key, sealed), LIST_BYTES_MAX + 1)
    except zlib.error as error:
        raise Refused("codec.malformed", f"no list of a shipment: {error}") from None
    codec.require_known("the list of a shipment", codec.leading_version(raw), LIST_VERSION)
    found = codec.decode(raw, ShipmentList, LIST_BYTES_MAX)
    cases = [one.inside for one in found.cases]
    named = [one.inside for lot in found.lots for one in lot.runs]
    named += [one.inside for lot in found.lots for one in lot.amounts]
    if max(named, default=0) > len(cases) or any(one > place for place, one in enumerate(cases)):
        raise Refused("codec.malformed", "no list of a shipment: it has not the case that it names")
    return found
