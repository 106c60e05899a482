"""What the commands of claims have in common: the institution's book, the card that a patient shows, which claim is
meant, and the parts of a file that is handed in."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import cached_property
from pathlib import Path
from typing import Annotated, Final

import typer

from consilium.appkit import Node, argument, codes_in, folder_of, option
from consilium.applications.claims import client
from consilium.applications.claims.cli.tables import Seen
from consilium.applications.claims.contract import PAYMENTS, is_over
from consilium.applications.claims.errors import BAD_CODE
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Reply
from consilium.applications.claims.store import BOOK_FILE, Book, KnownClaim, Side
from consilium.applications.claims.workflows import billing
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import Paying
from consilium.applications.claims.workflows.sync import News, catch_up
from consilium.client import Session, Together, named_file
from consilium.ledger.api import Refused

SIDES: Final[tuple[Side, ...]] = ("payer", "provider")
DOCUMENTS: Final = (".json", ".ndjson", ".xml")
"""How files are called that systems write."""

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Where the institution keeps its claims.",
        show_default=f"`{BOOK_FILE}` in the node's folder, else here",
    ),
]
ClaimArgument = Annotated[
    str, argument("CLAIM", "Its number, what your system calls it, or how its id on the ledger begins.")
]


@dataclass(frozen=True)
class Office:
    """An institution with its book open, which knows what happened until now."""

    session: Session
    book: Book
    news: News

    @cached_property
    def paying(self) -> Paying:
        """As a payer."""
        return Paying(self.session, self.book)

    @cached_property
    def billing(self) -> Billing:
        """As a provider."""
        return Billing(self.session, self.book)

    @property
    def today(self) -> date:
        """The day here."""
        return today(self.session)

    async def seen(self, ids: Sequence[bytes]) -> list[Seen]:
        """Claims of the book, and how far they are."""
        claims = [one for identifier in ids if (one := await self.book.claim(identifier)) is not None]
        states = await client.look(self.session, [one.id for one in claims])
        return [Seen(*pair) for pair in zip(claims, states, strict=True)]

    async def claims(self, *, everything: bool = False) -> list[Seen]:
        """The institution's claims as payer and provider, oldest first: those with which somebody has something left to
        do, or all."""
        ask = self.book.ids if everything else self.book.open_ids
        ids = [one for side in SIDES for one in await ask(side, self.session.identity)]
        found = await self.seen(list(dict.fromkeys(ids)))
        return [one for one in found if everything or not one.is_used_up]

    async def appeal(self, seen: Seen) -> str | None:
        """Why the provider disagrees, where an appeal is open."""
        if seen.state is None or seen.state.appealed is None:
            return None
        view = await self.billing.view(seen.claim)
        return (await client.appeal_of(self.session, view, seen.claim.id)).reason

    async def by_plan(self, seen: Seen) -> Reply | None:
        """What the plan says to a claim that waits for this payer."""
        if not seen.waits or seen.claim.payer != self.session.identity:
            return None
        with suppress(Refused):
            return await self.paying.decide(seen.claim, reviewed=True)
        return None

    async def over(self, time_ms: int) -> list[bytes]:
        """Claims and payments of the book whose time on the ledger is over."""
        found = [
            one.claim.id
            for one in await self.claims(everything=True)
            if one.state is not None and time_ms >= one.state.until_ms and is_over(one.state)
        ]
        payments = [one.id for one in await self.book.payments()]
        states = await self.session.states(PAYMENTS, payments)
        return found + [
            one for one, state in zip(payments, states, strict=True) if state and time_ms >= state.until_ms
        ]

    async def to_answer(self) -> list[KnownClaim]:
        """Claims and appeals that wait for this payer."""
        found = await self.seen(await self.book.open_ids("payer", self.session.identity))
        return [one.claim for one in found if one.waits]

    async def claim(self, typed: str) -> KnownClaim:
        """The claim that somebody means. Raises Refused `claims.unknown_claim`."""
        return await billing.named(self.book, typed, self.session.identity)


def today(session: Session) -> date:
    """By this computer's calendar."""
    return datetime.fromtimestamp(session.clock_ms / 1000, UTC).astimezone().date()


@asynccontextmanager
async def opened(session: Session, chosen: Node, path: Path | None) -> AsyncIterator[Office]:
    """The institution's book, brought up to date."""
    async with Book(path or (folder_of(chosen) or Path()) / BOOK_FILE) as book:
        yield await opened_with(session, book)


async def opened_with(session: Session, book: Book) -> Office:
    """The same with a book that is open. What broke off is brought to its end first, and what came in is read."""
    busy = Together(
        session.rpc,
        session.genesis,
        session.wallet,
        clock_ms=lambda: session.clock_ms,
        sender=session.identity,
        certified=True,
    )
    await book.require_owner(session.identity)
    await billing.finish(busy, book)
    return Office(busy, book, await catch_up(busy, book))


def file_or_name(text: str) -> Path | str:
    """A file that is handed in, or what a claim is called. Raises Refused `cli.unreadable`."""
    path = named_file(text)
    if path is not None:
        return path
    if Path(text).suffix.casefold() in DOCUMENTS:
        raise Refused("cli.unreadable", f"{text}: there is no such file")
    return text


# --- cards ----------------------------------------------------------------------------------------------------------


def shown_card(text: str) -> bytes:
    """What a patient shows of a card (16 bytes), by a code or link that somebody typed or scanned, or a file in which
    it stands. Of the patient's own code no more is taken. Raises Refused `claims.bad_code`."""
    return _only({Card(b"", one).look if cards.is_whole(one) else one for one in _codes(text)}, text)


def whole_card(text: str) -> bytes:
    """A card's secret (16 bytes), by the patient's own code, as `shown_card`. Raises Refused `claims.bad_code`."""
    found = _codes(text)
    whole = {one for one in found if cards.is_whole(one)}
    if found and not whole:
        raise BAD_CODE("this one is shown at counters: take the other, which only the patient has")
    return _only(whole, text)


def asked_card(card: str | None) -> str:
    """The code that was typed, or is typed now: on the command line others on this computer could see it."""
    return card if card is not None else str(typer.prompt("The card's code", err=True))


def _codes(text: str) -> list[bytes]:
    path = named_file(text)
    return [cards.read(text)] if path is None else codes_in(path, cards.read)


def _only(found: set[bytes], text: str) -> bytes:
    if len(found) != 1:
        raise BAD_CODE(f"{text}: {len(found) or 'no'} cards stand in it; type the code of one")
    return next(iter(found))
