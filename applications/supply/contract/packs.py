"""Who has which packs of a lot, in state: a byte a pack at most, and an entry for each party that has some of them;
and who answered its recall.

The packs of a lot are numbered from 0 in the order in which they were made, and stand in *chunks*. A chunk names its
parties once, and says of each pack by one byte whose it is; whole cases take two bytes. A pack is in one place of one
chunk, so it never has two holders. Where packs are not told apart, a lot has *counts* by party instead, which a move
takes from one and gives to the other.

Nothing here knows who may do what: `contract` says from which party to which.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import ID_BYTES, Refusal, application_slot, fields
from consilium.ledger.api import OperationContext, StateReader, codec

CHUNK_PACKS: Final = 240
"""So many parties fit into a byte, even if each pack has another."""
PACKS_MAX: Final = 10_000_000
"""Of one lot."""
PAGES: Final = 16
"""The counts of a lot stand on so many pages, by the party's id."""
PAGE_HOLDINGS_MAX: Final = 240
CHUNK_WEIGHT: Final = 60
"""Reading, changing and writing a chunk, or a page of counts or answers."""
PARTY_WEIGHT: Final = 1
"""The same for each that stands there."""

State = Literal["destroyed", "held", "loose", "sent", "sold", "stolen", "suspect", "used", "void"]

HOLDS: Final = fields.Why("who answers for packs: trade is between institutions, and no patient is named")
PLACES: Final = fields.Why("numbers of packs within their lot: only who has its list knows what they are")

Place = Annotated[int, msgspec.Meta(ge=0, lt=PACKS_MAX), PLACES]
Amount = Annotated[int, msgspec.Meta(ge=1, le=PACKS_MAX), fields.COUNT]


class Span(codec.Wire, frozen=True):
    """Packs that follow each other."""

    first: Place
    count: Amount


class Party(codec.Wire, frozen=True):
    """Whose packs are, and what became of them: `who` is an institution, or the shipment that they travel with. `day`
    is the last on which it sold some, counted from 1970, else 0."""

    who: Annotated[codec.Bytes16, HOLDS]
    state: Annotated[State, fields.CLOSED]
    day: Annotated[codec.Uint, fields.TIME] = 0


class Chunk(codec.Wire, frozen=True):
    """`count` packs. `packs` has a byte for each, its party's place in the list; or pairs of such a byte and how many
    follow with it, where that is shorter."""

    parties: Annotated[list[Party], msgspec.Meta(min_length=1, max_length=CHUNK_PACKS), fields.PARTS]
    count: Annotated[int, msgspec.Meta(ge=1, le=CHUNK_PACKS), fields.COUNT]
    packs: Annotated[bytes, msgspec.Meta(min_length=1, max_length=CHUNK_PACKS), PLACES]


class Holding(codec.Wire, frozen=True):
    """How many packs a party has of a lot whose packs are not told apart."""

    party: Annotated[Party, fields.PARTS]
    count: Amount


class Counts(codec.Wire, frozen=True):
    """Some parties of such a lot."""

    holdings: Annotated[list[Holding], msgspec.Meta(min_length=1, max_length=PAGE_HOLDINGS_MAX), fields.PARTS]


class Answered(codec.Wire, frozen=True):
    """What an institution said to a recall: how many packs it set aside, and how many of those that it sold it heard
    of."""

    who: fields.Who
    aside: Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]
    heard: Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]
    at_ms: fields.Time


class Answers(codec.Wire, frozen=True):
    """What some institutions said."""

    answers: Annotated[list[Answered], msgspec.Meta(min_length=1, max_length=PAGE_HOLDINGS_MAX), fields.PARTS]


MORE_THAN_THERE: Final = Refusal(
    "supply.more_than_there",
    "It is more than this institution has of the lot, or than is on its way.",
    "Count what is there; `consilium supply stock` says what the ledger knows.",
)
TOO_MANY_HOLDERS: Final = Refusal(
    "supply.too_many_holders",
    "Too many institutions have some of this lot by count alone.",
    "Tell its packs apart, or make smaller lots.",
)
UNKNOWN_PACK: Final = Refusal(
    "supply.unknown_pack",
    "The lot has no such pack, or packs are named twice.",
    "Compare the pack's code with the list that came with the goods.",
)

CHUNKS: Final = application_slot("supply", "chunks", (ID_BYTES, 4), Chunk, 9_600)
COUNTS: Final = application_slot("supply", "counts", (ID_BYTES, 1), Counts, 12_288)
ANSWERS: Final = application_slot("supply", "answers", (ID_BYTES, 1), Answers, 12_288)

May = Callable[[Party], None]
"""Raises a refusal where a pack of this party is not to be had."""


def parties(state: StateReader, lot: bytes, number: int) -> list[Party]:
    """The party of each pack in a chunk, in order; none where there is no such chunk."""
    named, codes = _read(state, lot, number)
    return [named[code] for code in codes]


def party_of(state: StateReader, lot: bytes, place: int) -> Party | None:
    """Who has a pack. None where the lot has no such pack."""
    number, at = divmod(place, CHUNK_PACKS)
    named, codes = _read(state, lot, number)
    return named[codes[at]] if at < len(codes) else None


def holdings(state: StateReader, lot: bytes, page: int) -> list[Holding]:
    """What stands on a page of counts."""
    found = COUNTS.get(state, lot, bytes((page,)))
    return [] if found is None else found.holdings


def add(context: OperationContext, lot: bytes, first: int, count: int, party: Party) -> None:
    """New packs, behind those that there are."""
    while count:
        number, at = divmod(first, CHUNK_PACKS)
        here = min(count, CHUNK_PACKS - at)
        named, codes = _read(context.state, lot, number)
        codes += bytes((_code(named, party),)) * here
        _keep(context, lot, number, named, codes)
        first, count = first + here, count - here


def move(context: OperationContext, lot: bytes, spans: Sequence[Span], may: May, to: Party) -> None:
    """Give packs to a party. Raises UNKNOWN_PACK, and what `may` says of those who have them."""
    chunks: dict[int, tuple[list[Party], bytearray]] = {}
    after = 0
    for span in spans:
        if span.first < after:
            raise UNKNOWN_PACK("packs are named in their order, once each")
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
    """Give a party so many packs. Raises TOO_MANY_HOLDERS."""
    page = party.who[0] % PAGES
    known = holdings(context.state, lot, page)
    _charge(context, known)
    had = sum(one.count for one in known if _same(one.party, party))
    others = [one for one in known if not _same(one.party, party)]
    if len(others) >= PAGE_HOLDINGS_MAX:
        raise TOO_MANY_HOLDERS(lot.hex())
    COUNTS.put(context.state, Counts([*others, Holding(party, had + count)]), lot, bytes((page,)))


def count_out(context: OperationContext, lot: bytes, count: int, party: Party, may: May) -> None:
    """Take so many packs from a party. Raises MORE_THAN_THERE, and what `may` says of it."""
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
    """What stands on a page of answers to a recall."""
    found = ANSWERS.get(state, lot, bytes((page,)))
    return [] if found is None else found.answers


def answer(context: OperationContext, lot: bytes, said: Answered) -> None:
    """Keep what an institution says, in place of what it said before. Raises TOO_MANY_HOLDERS."""
    page = said.who[0] % PAGES
    known = answers(context.state, lot, page)
    _charge(context, known)
    others = [one for one in known if one.who != said.who]
    if len(others) >= PAGE_HOLDINGS_MAX:
        raise TOO_MANY_HOLDERS(lot.hex())
    ANSWERS.put(context.state, Answers([*others, said]), lot, bytes((page,)))


def drop_pages(context: OperationContext, lot: bytes) -> None:
    """Delete a lot's counts and answers."""
    context.charge(CHUNK_WEIGHT)
    for page in range(PAGES):
        context.state.delete(COUNTS.key(lot, bytes((page,))))
        context.state.delete(ANSWERS.key(lot, bytes((page,))))


def _same(one: Party, other: Party) -> bool:
    return (one.who, one.state) == (other.who, other.state)


def _read(state: StateReader, lot: bytes, number: int) -> tuple[list[Party], bytearray]:
    """The parties of a chunk, and for each of its packs which of them has it."""
    found = CHUNKS.get(state, lot, number.to_bytes(4, "big"))
    if found is None:
        return [], bytearray()
    codes = bytearray(found.packs)
    if len(codes) < found.count:
        pairs = zip(found.packs[::2], found.packs[1::2], strict=True)
        codes = bytearray().join(bytes((code,)) * count for code, count in pairs)
    return list(found.parties), codes


def _charge(context: OperationContext, standing: Sequence[object]) -> None:
    """For an entry of state that has so many parties."""
    context.charge(CHUNK_WEIGHT + PARTY_WEIGHT * len(standing))


def _code(named: list[Party], party: Party) -> int:
    """The place of a party in the list. Who sold on several days stands in it once, with the last."""
    for code, known in enumerate(named):
        if _same(known, party):
            named[code] = party
            return code
    named.append(party)
    return len(named) - 1


def _keep(context: OperationContext, lot: bytes, number: int, named: list[Party], codes: bytearray) -> None:
    """A chunk as it is from now on, with the parties that have some of it, in the order of their first packs."""
    used = list(dict.fromkeys(codes))
    table = bytearray(range(256))
    for code, before in enumerate(used):
        table[before] = code
    packs = bytes(codes.translate(table))
    runs = b"".join(bytes((code, len(list(same)))) for code, same in groupby(packs))
    short = min(packs, runs, key=len)
    chunk = Chunk([named[one] for one in used], len(packs), short)
    CHUNKS.put(context.state, chunk, lot, number.to_bytes(4, "big"))
