"""A manufacturer's serial number list, which maps a pack that arrived without a packing list to its lot and number.

Each page's name and key are derived from the manufacturer, the product and the page number, so anyone who can read
a pack's code can fetch it. An entry can be found and decrypted only with its serial number. A page therefore gives
counterfeiters no valid numbers, and only the holder of a pack learns which product a lot is.

Guessable serial numbers are not protected. Assign them at random, as the regulations require.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.model import gs1_keys
from consilium.client import CertifiedState, RpcClient, Session, private_data
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import SigningKey, Tag

PAGE_PACKS: Final = 2_048
"""The number of entries on a page, chosen so that it fits in one item of private data."""
PAGES_AT_ONCE: Final = 8
PAGES_MAX: Final = 100_000
"""The maximum number of pages for one product."""

_PAGE: Final = Tag("consilium/supply-page/1")
_PAGE_KEY: Final = Tag("consilium/supply-page-key/1")
_ENTRY: Final = Tag("consilium/supply-page-entry/1")
_FOUND_BYTES: Final = 6
"""The length of the tag by which an entry is found."""
_PLACE_BYTES: Final = 4
_ENTRY_BYTES: Final = _FOUND_BYTES + ID_BYTES + _PLACE_BYTES


class Entry(NamedTuple):
    """A pack's serial number, its lot id and its number within that lot."""

    serial: str
    lot: bytes
    place: int


class Manufacturer(NamedTuple):
    """An institution and a company prefix that it is accredited for."""

    prefix: str
    who: bytes


class ListedPack(NamedTuple):
    """A pack's manufacturer, lot id and number, as found in the manufacturer's list."""

    maker: bytes
    lot: bytes
    place: int


def name_of(maker: bytes, gtin: str, number: int) -> bytes:
    """Derive the ledger id of a page."""
    return _PAGE.digest(maker, gtin.encode(), number.to_bytes(4, "big"))[:ID_BYTES]


def key_of(maker: bytes, gtin: str, number: int) -> SigningKey:
    """Derive the key that authorises fetching a page from the nodes."""
    return SigningKey(_PAGE_KEY.digest(maker, gtin.encode(), number.to_bytes(4, "big")))


def page(gtin: str, entries: Iterable[Entry]) -> bytes:
    """Encode a page, sorting the encrypted entries so that their order reveals nothing."""
    return b"".join(sorted(_entry(gtin, one) for one in entries))


def look_up(text: bytes, pack: gs1_keys.Pack) -> Entry | None:
    """Return a pack's entry on a page, or None."""
    secret = _secret(pack.gtin, pack.serial)
    at = text.find(secret[:_FOUND_BYTES])
    while at % _ENTRY_BYTES and at != -1:
        at = text.find(secret[:_FOUND_BYTES], at + 1)
    if at == -1 or at + _ENTRY_BYTES > len(text):
        return None
    found = _hidden(text[at + _FOUND_BYTES : at + _ENTRY_BYTES], secret)
    return Entry(pack.serial, found[:ID_BYTES], int.from_bytes(found[ID_BYTES:], "big"))


async def firm_of(session: Session, number: str) -> Manufacturer | None:
    """Return the member that is accredited for the company prefix of a 14-digit GTIN or a GLN, or None."""
    digits = number[1:] if len(number) == gs1_keys.GTIN_DIGITS else number
    known = CertifiedState(session.rpc)
    time_ms = await session.tip_ms()
    lengths = range(contract.PREFIX_DIGITS, contract.PREFIX_DIGITS_MIN - 1, -1)
    prefixes = [digits[:length] for length in lengths]
    found = await session.states(contract.MAKERS, [contract.prefix_key(one) for one in prefixes])
    for prefix, entry in zip(prefixes, found, strict=True):
        if entry is not None:
            maker = await known.judge(lambda state: contract.maker_of(state, prefix, time_ms))  # noqa: B023
            if maker is not None:
                return Manufacturer(prefix, maker)
    return None


async def find(session: Session, pack: gs1_keys.Pack, others: Sequence[RpcClient] = ()) -> ListedPack | None:
    """Look up a pack in its manufacturer's list on the nodes. Return None if no member has listed it.

    Raises Refused `letters.*` or `rpc.*` if a page cannot be fetched.
    """
    found = await find_any(session, [pack], others)
    return None if found is None else found[1]


async def find_any(
    session: Session, packs: Sequence[gs1_keys.Pack], others: Sequence[RpcClient] = ()
) -> tuple[gs1_keys.Pack, ListedPack] | None:
    """Return one of several packs of a product that is listed, in one pass. Raises the same errors as `find`."""
    gtin = packs[0].gtin
    firm = await firm_of(session, gtin)
    if firm is None:
        return None
    maker = firm.who
    for start in range(0, PAGES_MAX, PAGES_AT_ONCE):
        names = [name_of(maker, gtin, number) for number in range(start, start + PAGES_AT_ONCE)]
        for number, known in enumerate(await session.states(contract.LIST_PAGES, names), start):
            if known is None:
                return None
            if known.maker != maker:  # anyone who can read the code could have registered this page
                continue
            key = key_of(maker, gtin, number)
            text = await private_data.fetch(
                session, others, contract.PAGE_LETTER, names[number - start], key, digest=known.text
            )
            for pack in packs:
                if (entry := look_up(text, pack)) is not None:
                    return pack, ListedPack(maker, entry.lot, entry.place)
    return None


def _entry(gtin: str, one: Entry) -> bytes:
    secret = _secret(gtin, one.serial)
    return secret[:_FOUND_BYTES] + _hidden(one.lot + one.place.to_bytes(_PLACE_BYTES, "big"), secret)


def _hidden(text: bytes, secret: bytes) -> bytes:
    """Encrypt or decrypt an entry by XOR with its single-use secret."""
    return bytes(one ^ other for one, other in zip(text, secret[_FOUND_BYTES:], strict=False))


def _secret(gtin: str, serial: str) -> bytes:
    return _ENTRY.digest(gtin.encode(), serial.encode())
