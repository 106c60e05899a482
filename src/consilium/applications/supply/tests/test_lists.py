"""Sealed lists: what travels with goods, and what a maker leaves for who has a pack in hand."""

from __future__ import annotations

import os
import zlib

import pytest

from consilium.applications.supply.model import gs1_keys, packing_lists, serial_lookup
from consilium.applications.supply.model.packing_lists import Case, Lot, Run, ShipmentList, Some
from consilium.client.crypto import boxes
from consilium.client.private_data import LETTER_BYTES_MAX
from consilium.ledger import codec
from consilium.ledger.errors import Refused

GTIN = "09521001123457"
KEY = boxes.new_box_key()


def listed(*cases: Case, runs: int = 1, serials: int = 2) -> ShipmentList:
    drawn = [[os.urandom(10).hex() for _ in range(serials)] for _ in range(runs)]
    some = [Run(number * serials, one, len(cases)) for number, one in enumerate(drawn)]
    lot = Lot(b"l" * 16, GTIN, "LA26", 1_800_000_000_000, "packs", some, [Some(3, 0)])
    return ShipmentList(packing_lists.LIST_VERSION, list(cases), [lot])


def test_only_the_receiver_can_decrypt_a_packing_list() -> None:
    goods = listed(Case("00/1", 0), Case("00/2", 1))
    sealed = packing_lists.seal(goods, KEY.public)
    assert packing_lists.decrypt(sealed, KEY) == goods
    with pytest.raises(Refused, match=r"sealing\."):
        packing_lists.decrypt(sealed, boxes.new_box_key())


def test_the_longest_packing_list_fits_the_private_data_limit() -> None:
    assert (
        len(packing_lists.seal(listed(runs=packing_lists.LISTED_MAX, serials=1), KEY.public))
        <= LETTER_BYTES_MAX
    )


@pytest.mark.parametrize(
    "raw",
    [
        b"no list",
        zlib.compress(bytes(100 * packing_lists.LIST_BYTES_MAX)),
        zlib.compress(codec.encode(listed(Case("00/1", 1)))),
        zlib.compress(codec.encode(listed(Case("00/1", 0)))[:-1]),
    ],
)
def test_a_malformed_packing_list_is_rejected(raw: bytes) -> None:
    with pytest.raises(Refused, match=r"codec\."):
        packing_lists.decrypt(boxes.seal_to(KEY.public, raw), KEY)


def test_a_packing_list_of_a_newer_version_raises_newer_version() -> None:
    raw = zlib.compress(codec.encode([packing_lists.MEASURED_VERSION + 1, "something"]))
    with pytest.raises(Refused, match=r"codec\.newer_version"):
        packing_lists.decrypt(boxes.seal_to(KEY.public, raw), KEY)


def test_a_list_page_reveals_an_entry_only_for_its_gtin_and_serial_number() -> None:
    entries = [
        serial_lookup.Entry(f"S{number}", os.urandom(16), number)
        for number in range(serial_lookup.PAGE_PACKS)
    ]
    text = serial_lookup.page(GTIN, entries)
    assert len(text) <= LETTER_BYTES_MAX
    for entry in entries[::97]:
        assert serial_lookup.look_up(text, gs1_keys.Pack(GTIN, entry.serial)) == entry
    assert serial_lookup.look_up(text, gs1_keys.Pack(GTIN, "S-1")) is None
    assert serial_lookup.look_up(text, gs1_keys.Pack("09521001123464", "S1")) is None
    assert not any(entry.lot in text for entry in entries)
    assert text == serial_lookup.page(GTIN, reversed(entries))


def test_page_names_and_keys_are_derived_deterministically() -> None:
    maker = b"m" * 16
    names = {serial_lookup.name_of(maker, GTIN, number) for number in range(3)}
    assert len(names) == 3
    assert serial_lookup.name_of(maker, GTIN, 1) in names
    assert serial_lookup.key_of(maker, GTIN, 1).public == serial_lookup.key_of(maker, GTIN, 1).public
