"""Compact state for who holds each pack of a lot, and for the responses to its recall.

A lot's packs are numbered from 0 in order of commissioning and stored in *chunks*. A chunk lists its parties once
and uses one byte for each pack, or two bytes for a run such as a whole case. Each pack has exactly one position, so
it cannot have two holders. A lot that is tracked by quantity has *counts* for each party instead.

This module does no authorisation. The contract decides which moves are allowed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import ID_BYTES, Refusal, application_slot, fields
from consilium.ledger.api import OperationContext, StateReader, codec

CHUNK_PACKS: Final = 240
"""The number of packs in a chunk. A party index fits in a byte even if each pack has a different party."""
PACKS_MAX: Final = 10_000_000
"""The maximum number of packs in one lot."""
PAGES: Final = 16
"""The number of pages over which a lot's counts are spread by party id."""
PAGE_HOLDINGS_MAX: Final = 240
CHUNK_WEIGHT: Final = 60
"""The execution cost of updating a chunk, or a page of counts or responses."""
PARTY_WEIGHT: Final = 1
"""The additional execution cost for each party in it."""

State = Literal["destroyed", "held", "loose", "sent", "sold", "stolen", "suspect", "used", "void"]

HOLDS: Final = fields.Why("the holder of packs: trade is between institutions, and no patient is named")
PLACES: Final = fields.Why("pack numbers within a lot: only holders of its list know what they are")

Place = Annotated[int, msgspec.Meta(ge=0, lt=PACKS_MAX), PLACES]
Amount = Annotated[int, msgspec.Meta(ge=1, le=PACKS_MAX), fields.COUNT]


class Span(codec.Wire, frozen=True):
    """A range of consecutive pack numbers."""

    first: Place
    count: Amount


class Party(codec.Wire, frozen=True):
    """The holder and status of packs. `who` is an institution or a shipment.

    For sold packs, `day` is the holder's last day of sale, counted from 1970. Otherwise it is 0.
    """

    who: Annotated[codec.Bytes16, HOLDS]
    state: Annotated[State, fields.CLOSED]
    day: Annotated[codec.Uint, fields.TIME] = 0


class Chunk(codec.Wire, frozen=True):
    """The holders of `count` consecutive packs.

    `packs` has each pack's index into `parties`, or (index, run length) pairs if that is shorter.
    """

    parties: Annotated[list[Party], msgspec.Meta(min_length=1, max_length=CHUNK_PACKS), fields.PARTS]
    count: Annotated[int, msgspec.Meta(ge=1, le=CHUNK_PACKS), fields.COUNT]
    packs: Annotated[bytes, msgspec.Meta(min_length=1, max_length=CHUNK_PACKS), PLACES]


class Holding(codec.Wire, frozen=True):
    """The number of packs that a party has of a lot that is tracked by quantity."""

    party: Annotated[Party, fields.PARTS]
    count: Amount


class Counts(codec.Wire, frozen=True):
    """One page of the holdings of a lot that is tracked by quantity."""

    holdings: Annotated[list[Holding], msgspec.Meta(min_length=1, max_length=PAGE_HOLDINGS_MAX), fields.PARTS]


class Answered(codec.Wire, frozen=True):
    """An institution's response to a recall: packs quarantined (`aside`) and sold packs accounted for (`heard`)."""

    who: fields.Who
    aside: Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]
    heard: Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]
    at_ms: fields.Time


class Answers(codec.Wire, frozen=True):
    """One page of responses to a recall."""

    answers: Annotated[list[Answered], msgspec.Meta(min_length=1, max_length=PAGE_HOLDINGS_MAX), fields.PARTS]


MORE_THAN_THERE: Final = Refusal(
    "supply.more_than_there",
    "The quantity exceeds what this institution holds of the lot, or what is in transit.",
    "Recount the packs, and compare with `consilium supply stock`.",
)
TOO_MANY_HOLDERS: Final = Refusal(
    "supply.too_many_holders",
    "This lot has reached the limit of institutions that can hold it by quantity or respond to its recall.",
    "Track its packs individually, or use smaller lots.",
)
UNKNOWN_PACK: Final = Refusal(
    "supply.unknown_pack",
    "The lot has no such pack, or the packs are listed twice or out of order.",
    "Check the pack's code against the packing list.",
)

CHUNKS: Final = application_slot("supply", "chunks", (ID_BYTES, 4), Chunk, 9_600)
COUNTS: Final = application_slot("supply", "counts", (ID_BYTES, 1), Counts, 12_288)
ANSWERS: Final = application_slot("supply", "answers", (ID_BYTES, 1), Answers, 12_288)

May = Callable[[Party], None]
"""A check that raises Refused if packs may not be taken from this party."""


def parties(state: StateReader, lot: bytes, number: int) -> list[Party]:
    """Return the party of each pack in a chunk in order, or an empty list if there is no such chunk."""
    named, codes = _read(state, lot, number)
    return [named[code] for code in codes]


def party_of(state: StateReader, lot: bytes, place: int) -> Party | None:
    """Return a pack's holder and status, or None if the lot has no such pack."""
    number, at = divmod(place, CHUNK_PACKS)
    named, codes = _read(state, lot, number)
    return named[codes[at]] if at < len(codes) else None


def holdings(state: StateReader, lot: bytes, page: int) -> list[Holding]:
    """Return the holdings on one page of a lot's counts."""
    found = COUNTS.get(state, lot, bytes((page,)))
    return [] if found is None else found.holdings


def add(context: OperationContext, lot: bytes, first: int, count: int, party: Party) -> None:
    """Append new packs to a lot."""
    while count:
        number, at = divmod(first, CHUNK_PACKS)
        here = min(count, CHUNK_PACKS - at)
        named, codes = _read(context.state, lot, number)
        codes += bytes((_code(named, party),)) * here
        _keep(context, lot, number, named, codes)
        first, count = first + here, count - here


def move(context: OperationContext, lot: bytes, spans: Sequence[Span], may: May, to: Party) -> None:
    """Assign packs to a party, after checking each current party with `may`. Raises UNKNOWN_PACK."""
    chunks: dict[int, tuple[list[Party], bytearray]] = {}
    after = 0
    for span in spans:
        if span.first < after:
            raise UNKNOWN_PACK("packs must be listed in ascending order, once each")
        after = span.first + span.count
        place = span.first
        while place < after:
            number, at = divmod(place, CHUNK_PACKS)
            if number not in chunks:
                chunks[number] = _read(context.state, lot, number)
                _charge(context, chunks[number][0])
            named, codes = chunks[number]
            end = min(CHUNK_PACKS, at + after - place)
            if end > len(codes):
                raise UNKNOWN_PACK(f"there is no pack {number * CHUNK_PACKS + len(codes)}")
            for code in dict.fromkeys(codes[at:end]):
                may(named[code])
            codes[at:end] = bytes((_code(named, to),)) * (end - at)
            place += end - at
    for number, (named, codes) in chunks.items():
        _keep(context, lot, number, named, codes)


def count_in(context: OperationContext, lot: bytes, count: int, party: Party) -> None:
    """Add packs to a party's count. Raises TOO_MANY_HOLDERS."""
    page = party.who[0] % PAGES
    known = holdings(context.state, lot, page)
    _charge(context, known)
    had = sum(one.count for one in known if _same(one.party, party))
    others = [one for one in known if not _same(one.party, party)]
    if len(others) >= PAGE_HOLDINGS_MAX:
        raise TOO_MANY_HOLDERS(lot.hex())
    COUNTS.put(context.state, Counts([*others, Holding(party, had + count)]), lot, bytes((page,)))


def count_out(context: OperationContext, lot: bytes, count: int, party: Party, may: May) -> None:
    """Subtract packs from a party's count, after checking the party with `may`. Raises MORE_THAN_THERE."""
    page = party.who[0] % PAGES
    known = holdings(context.state, lot, page)
    _charge(context, known)
    found = next((one for one in known if _same(one.party, party)), None)
    if found is None or found.count < count:
        raise MORE_THAN_THERE(f"{count} of {0 if found is None else found.count}")
    may(found.party)
    left = [Holding(found.party, found.count - count)] if found.count > count else []
    rest = [one for one in known if one is not found] + left
    if rest:
        COUNTS.put(context.state, Counts(rest), lot, bytes((page,)))
    else:
        context.state.delete(COUNTS.key(lot, bytes((page,))))


def answers(state: StateReader, lot: bytes, page: int) -> list[Answered]:
    """Return one page of the responses to a lot's recall."""
    found = ANSWERS.get(state, lot, bytes((page,)))
    return [] if found is None else found.answers


def answer(context: OperationContext, lot: bytes, said: Answered) -> None:
    """Store an institution's response to a recall, replacing its previous one. Raises TOO_MANY_HOLDERS."""
    page = said.who[0] % PAGES
    known = answers(context.state, lot, page)
    _charge(context, known)
    others = [one for one in known if one.who != said.who]
    if len(others) >= PAGE_HOLDINGS_MAX:
        raise TOO_MANY_HOLDERS(lot.hex())
    ANSWERS.put(context.state, Answers([*others, said]), lot, bytes((page,)))


def drop_pages(context: OperationContext, lot: bytes) -> None:
    """Delete a lot's counts and recall responses."""
    context.charge(CHUNK_WEIGHT)
    for page in range(PAGES):
        context.state.delete(COUNTS.key(lot, bytes((page,))))
        context.state.delete(ANSWERS.key(lot, bytes((page,))))


def _same(one: Party, other: Party) -> bool:
    return (one.who, one.state) == (other.who, other.state)


def _read(state: StateReader, lot: bytes, number: int) -> tuple[list[Party], bytearray]:
    """Return a chunk's parties and the decoded party index of each pack."""
    found = CHUNKS.get(state, lot, number.to_bytes(4, "big"))
    if found is None:
        return [], bytearray()
    codes = bytearray(found.packs)
    if len(codes) < found.count:
        pairs = zip(found.packs[::2], found.packs[1::2], strict=True)
        codes = bytearray().join(bytes((code,)) * count for code, count in pairs)
    return list(found.parties), codes


def _charge(context: OperationContext, standing: Sequence[object]) -> None:
    """Charge the execution cost of a state entry with these parties."""
    context.charge(CHUNK_WEIGHT + PARTY_WEIGHT * len(standing))


def _code(named: list[Party], party: Party) -> int:
    """Return a party's index in the list, adding it if needed. A seller appears once, with its last day of sale."""
    for code, known in enumerate(named):
        if _same(known, party):
            named[code] = party
            return code
    named.append(party)
    return len(named) - 1


def _keep(context: OperationContext, lot: bytes, number: int, named: list[Party], codes: bytearray) -> None:
    """Store a chunk, dropping unused parties and ordering the rest by their first pack."""
    used = list(dict.fromkeys(codes))
    table = bytearray(range(256))
    for code, before in enumerate(used):
        table[before] = code
    packs = bytes(codes.translate(table))
    runs = b"".join(bytes((code, len(list(same)))) for code, same in groupby(packs))
    short = min(packs, runs, key=len)
    chunk = Chunk([named[one] for one in used], len(packs), short)
    CHUNKS.put(context.state, chunk, lot, number.to_bytes(4, "big"))
