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
_TAG_BYTES: Final = 6
"""The length of the tag by which an entry is found."""
_PACK_NUMBER_BYTES: Final = 4
_ENTRY_BYTES: Final = _TAG_BYTES + ID_BYTES + _PACK_NUMBER_BYTES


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


def name_of(manufacturer_id: bytes, gtin: str, page_number: int) -> bytes:
    """Derive the ledger id of one page of a manufacturer's serial number list."""
    return _PAGE.digest(manufacturer_id, gtin.encode(), page_number.to_bytes(4, "big"))[:ID_BYTES]


def key_of(manufacturer_id: bytes, gtin: str, page_number: int) -> SigningKey:
    """Derive the key that authorises fetching one page of a manufacturer's serial number list from the nodes."""
    return SigningKey(_PAGE_KEY.digest(manufacturer_id, gtin.encode(), page_number.to_bytes(4, "big")))


def page(gtin: str, entries: Iterable[Entry]) -> bytes:
    """Encode a page, sorting the encrypted entries so that their order reveals nothing."""
    return b"".join(sorted(_encrypt_entry(gtin, entry) for entry in entries))


def look_up(page_bytes: bytes, pack: gs1_keys.Pack) -> Entry | None:
    """Return a pack's entry on a page, or None."""
    secret = _secret(pack.gtin, pack.serial)
    offset = page_bytes.find(secret[:_TAG_BYTES])
    while offset % _ENTRY_BYTES and offset != -1:
        offset = page_bytes.find(secret[:_TAG_BYTES], offset + 1)
    if offset == -1 or offset + _ENTRY_BYTES > len(page_bytes):
        return None
    plaintext = _xor(page_bytes[offset + _TAG_BYTES : offset + _ENTRY_BYTES], secret)
    return Entry(pack.serial, plaintext[:ID_BYTES], int.from_bytes(plaintext[ID_BYTES:], "big"))


async def manufacturer_of(session: Session, gs1_number: str) -> Manufacturer | None:
    """Return the member that is accredited for the company prefix of a 14-digit GTIN or a GLN, or None."""
    digits = gs1_number[1:] if len(gs1_number) == gs1_keys.GTIN_DIGITS else gs1_number
    certified_state = CertifiedState(session.rpc)
    time_ms = await session.tip_ms()
    lengths = range(contract.PREFIX_DIGITS, contract.PREFIX_DIGITS_MIN - 1, -1)
    prefixes = [digits[:length] for length in lengths]
    accreditations = await session.states(
        contract.MAKERS, [contract.prefix_key(prefix) for prefix in prefixes]
    )
    for prefix, accreditation in zip(prefixes, accreditations, strict=True):
        if accreditation is not None:
            manufacturer_id = await certified_state.judge(
                lambda state: contract.maker_of(state, prefix, time_ms)  # noqa: B023
            )
            if manufacturer_id is not None:
                return Manufacturer(prefix, manufacturer_id)
    return None


async def find(
    session: Session, pack: gs1_keys.Pack, other_nodes: Sequence[RpcClient] = ()
) -> ListedPack | None:
    """Look up a pack in its manufacturer's list on the nodes. Return None if no member has listed it.

    Raises Refused `letters.*` or `rpc.*` if a page cannot be fetched.
    """
    match = await find_any(session, [pack], other_nodes)
    return None if match is None else match[1]


async def find_any(
    session: Session, packs: Sequence[gs1_keys.Pack], other_nodes: Sequence[RpcClient] = ()
) -> tuple[gs1_keys.Pack, ListedPack] | None:
    """Return the first of several packs of one product that the manufacturer has listed, with its entry, or None.

    Each page is fetched at most once. Raises the same errors as `find`.
    """
    gtin = packs[0].gtin
    manufacturer = await manufacturer_of(session, gtin)
    if manufacturer is None:
        return None
    manufacturer_id = manufacturer.who
    for start in range(0, PAGES_MAX, PAGES_AT_ONCE):
        page_ids = [
            name_of(manufacturer_id, gtin, page_number) for page_number in range(start, start + PAGES_AT_ONCE)
        ]
        for page_number, page_state in enumerate(await session.states(contract.LIST_PAGES, page_ids), start):
            if page_state is None:
                return None
            if (
                page_state.maker != manufacturer_id
            ):  # anyone who can read the code could have registered this page
                continue
            fetch_key = key_of(manufacturer_id, gtin, page_number)
            page_bytes = await private_data.fetch(
                session,
                other_nodes,
                contract.PAGE_LETTER,
                page_ids[page_number - start],
                fetch_key,
                digest=page_state.text,
            )
            for pack in packs:
                if (entry := look_up(page_bytes, pack)) is not None:
                    return pack, ListedPack(manufacturer_id, entry.lot, entry.place)
    return None


def _encrypt_entry(gtin: str, entry: Entry) -> bytes:
    secret = _secret(gtin, entry.serial)
    return secret[:_TAG_BYTES] + _xor(entry.lot + entry.place.to_bytes(_PACK_NUMBER_BYTES, "big"), secret)


def _xor(entry_bytes: bytes, secret: bytes) -> bytes:
    """Encrypt or decrypt an entry by XOR with its single-use secret."""
    return bytes(
        entry_byte ^ secret_byte
        for entry_byte, secret_byte in zip(entry_bytes, secret[_TAG_BYTES:], strict=False)
    )


def _secret(gtin: str, serial: str) -> bytes:
    return _ENTRY.digest(gtin.encode(), serial.encode())
