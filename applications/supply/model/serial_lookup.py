"""A maker's list of packs, for whoever has one in hand that came without a list: which lot it is of, and which number.

The list has pages, each with a name and a key that follow from the maker, the product and the page's number: so whoever
can read the code on a pack finds them. An entry is found and opened with the pack's serial number alone. A page is no
list of valid numbers for who copies packs, and a lot on the ledger says its medicine only to who has a pack of it.
Serial numbers that can be guessed are no secret: number packs at random, as the laws on them ask.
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
"""So many entries fit into a letter."""
PAGES_AT_ONCE: Final = 8
PAGES_MAX: Final = 100_000
"""Of one product."""

_PAGE: Final = Tag("consilium/supply-page/1")
_PAGE_KEY: Final = Tag("consilium/supply-page-key/1")
_ENTRY: Final = Tag("consilium/supply-page-entry/1")
_FOUND_BYTES: Final = 6
"""Of an entry: by these it is found."""
_PLACE_BYTES: Final = 4
_ENTRY_BYTES: Final = _FOUND_BYTES + ID_BYTES + _PLACE_BYTES


class Entry(NamedTuple):
    """A pack of a maker, and which number of which lot it is."""

    serial: str
    lot: bytes
    place: int


class Firm(NamedTuple):
    """An institution, and a company prefix that an issuer says is its own."""

    prefix: str
    who: bytes


class Listed(NamedTuple):
    """Where a maker's list has a pack."""

    maker: bytes
    lot: bytes
    place: int


def name_of(maker: bytes, gtin: str, number: int) -> bytes:
    """Under which name a page stands on the ledger."""
    return _PAGE.digest(maker, gtin.encode(), number.to_bytes(4, "big"))[:ID_BYTES]


def key_of(maker: bytes, gtin: str, number: int) -> SigningKey:
    """With which key nodes are asked for it."""
    return SigningKey(_PAGE_KEY.digest(maker, gtin.encode(), number.to_bytes(4, "big")))


def page(gtin: str, entries: Iterable[Entry]) -> bytes:
    """The text of a page, in an order that says nothing."""
    return b"".join(sorted(_entry(gtin, one) for one in entries))


def look_up(text: bytes, pack: gs1_keys.Pack) -> Entry | None:
    """What a page says of a pack."""
    secret = _secret(pack.gtin, pack.serial)
    at = text.find(secret[:_FOUND_BYTES])
    while at % _ENTRY_BYTES and at != -1:
        at = text.find(secret[:_FOUND_BYTES], at + 1)
    if at == -1 or at + _ENTRY_BYTES > len(text):
        return None
    found = _hidden(text[at + _FOUND_BYTES : at + _ENTRY_BYTES], secret)
    return Entry(pack.serial, found[:ID_BYTES], int.from_bytes(found[ID_BYTES:], "big"))


async def firm_of(session: Session, number: str) -> Firm | None:
    """Who has the company prefix that a GTIN of 14 digits, or a GLN, begins with; None where no member has it."""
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
                return Firm(prefix, maker)
    return None


async def find(session: Session, pack: gs1_keys.Pack, others: Sequence[RpcClient] = ()) -> Listed | None:
    """Ask the maker's list, by way of the nodes. None where nobody here made such a pack.

    Raises Refused `letters.*`, `rpc.*` where a page cannot be had.
    """
    firm = await firm_of(session, pack.gtin)
    if firm is None:
        return None
    maker = firm.who
    for start in range(0, PAGES_MAX, PAGES_AT_ONCE):
        names = [name_of(maker, pack.gtin, number) for number in range(start, start + PAGES_AT_ONCE)]
        for number, known in enumerate(await session.states(contract.LIST_PAGES, names), start):
            if known is None:
                return None
            if known.maker != maker:  # whoever reads the code could leave it
                continue
            key = key_of(maker, pack.gtin, number)
            text = await private_data.fetch(
                session, others, contract.PAGE_LETTER, names[number - start], key, digest=known.text
            )
            entry = look_up(text, pack)
            if entry is not None:
                return Listed(maker, entry.lot, entry.place)
    return None


def _entry(gtin: str, one: Entry) -> bytes:
    secret = _secret(gtin, one.serial)
    return secret[:_FOUND_BYTES] + _hidden(one.lot + one.place.to_bytes(_PLACE_BYTES, "big"), secret)


def _hidden(text: bytes, secret: bytes) -> bytes:
    """A text under a secret that hides no other, and back."""
    return bytes(one ^ other for one, other in zip(text, secret[_FOUND_BYTES:], strict=False))


def _secret(gtin: str, serial: str) -> bytes:
    return _ENTRY.digest(gtin.encode(), serial.encode())
