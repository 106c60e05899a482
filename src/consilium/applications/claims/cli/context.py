"""Shared context of the claims commands: the institution's local database, member cards and claim look-up."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import cached_property
from pathlib import Path
from typing import Annotated, Final

import typer

from consilium.appkit import Node, StoreLocation, argument, codes_in, option
from consilium.applications.claims import client
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import PAYMENTS, is_over
from consilium.applications.claims.database.store import BOOK_FILE, ClaimsDatabase, KnownClaim, Side
from consilium.applications.claims.errors import BAD_CODE
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Reply
from consilium.applications.claims.workflows import billing, duplicates
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.applications.claims.workflows.sync import SyncResult, catch_up
from consilium.client import Session, Together, named_file
from consilium.ledger.api import Refused

SIDES: Final[tuple[Side, ...]] = ("payer", "provider")
DOCUMENTS: Final = (".json", ".ndjson", ".xml")
"""File extensions that mark an argument as a FHIR file and not a claim number."""

BookOption = Annotated[
    Path | None,
    option(
        "--book FILE",
        "Keep the claims in a separate database, in the folder FILE.database.",
        show_default=f"the institution's database, or without a node's folder, `{BOOK_FILE}`",
    ),
]
ClaimArgument = Annotated[
    str, argument("CLAIM", "The claim's number, its identifier in your system, or a prefix of its ledger id.")
]


@dataclass(frozen=True)
class ClaimsContext:
    """An institution's session and its open claims database, synchronised with the ledger."""

    session: Session
    book: ClaimsDatabase
    news: SyncResult

    @cached_property
    def paying(self) -> PayerService:
        """The payer's workflows."""
        return PayerService(self.session, self.book)

    @cached_property
    def billing(self) -> Billing:
        """The provider's workflows."""
        return Billing(self.session, self.book)

    @property
    def today(self) -> date:
        """Today's date in the local time zone."""
        return today(self.session)

    async def seen(self, ids: Sequence[bytes]) -> list[ClaimStatus]:
        """Return the claims with these ids from the local database, each with its ledger state."""
        claims = [one for identifier in ids if (one := await self.book.claim(identifier)) is not None]
        states = await client.look(self.session, [one.id for one in claims])
        return [ClaimStatus(*pair) for pair in zip(claims, states, strict=True)]

    async def claims(self, *, everything: bool = False) -> list[ClaimStatus]:
        """Return the institution's open claims as payer and provider, oldest first, or all of them if `everything`."""
        ask = self.book.ids if everything else self.book.open_ids
        ids = [one for side in SIDES for one in await ask(side, self.session.identity)]
        found = await self.seen(list(dict.fromkeys(ids)))
        return [one for one in found if everything or not one.is_used_up]

    async def appeal(self, seen: ClaimStatus) -> str | None:
        """Return the provider's reason for the open appeal, or None if there is none."""
        if seen.state is None or seen.state.appealed is None:
            return None
        view = await self.billing.view(seen.claim)
        return (await client.appeal_of(self.session, view, seen.claim.id)).reason

    async def by_plan(self, seen: ClaimStatus) -> Reply | None:
        """Return the plan's adjudication of a claim that awaits this payer, or None if there is none."""
        if not seen.waits or seen.claim.payer != self.session.identity:
            return None
        with suppress(Refused):
            return await self.paying.decide(seen.claim, reviewed=True)
        return None

    async def needs_review(self, seen: ClaimStatus) -> bool:
        """Return whether this payer has pended a claim, or must not approve it without a review."""
        if not seen.waits or seen.state is None or seen.claim.payer != self.session.identity:
            return False
        is_pended = seen.state.state == "pended"
        return (
            is_pended
            or await duplicates.suspicion(self.session, self.book, seen.claim, seen.state) is not None
        )

    async def similar(self, seen: ClaimStatus) -> list[KnownClaim]:
        """Return the earlier claims that an undecided claim may duplicate."""
        if not seen.waits or seen.state is None:
            return []
        return await duplicates.similar_claims(self.session, self.book, seen.claim, seen.state)

    async def over(self, time_ms: int) -> list[bytes]:
        """Return the ids of local claims and payments whose retention period on the ledger has ended."""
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
        """Return the claims and appeals that await this payer's decision."""
        found = await self.seen(await self.book.open_ids("payer", self.session.identity))
        return [one.claim for one in found if one.waits]

    async def claim(self, typed: str) -> KnownClaim:
        """Look up a claim by number, identifier or id prefix. Raises Refused `claims.unknown_claim`."""
        return await billing.named(self.book, typed, self.session.identity)


def today(session: Session) -> date:
    """Return today's date in this computer's time zone."""
    return datetime.fromtimestamp(session.clock_ms / 1000, UTC).astimezone().date()


@asynccontextmanager
async def opened(session: Session, chosen: Node, path: Path | None) -> AsyncIterator[ClaimsContext]:
    """Open the institution's claims database and synchronise it with the ledger."""
    async with ClaimsDatabase(StoreLocation.of(session, chosen, BOOK_FILE, path)) as book:
        yield await opened_with(session, book)


async def opened_with(session: Session, book: ClaimsDatabase) -> ClaimsContext:
    """Resume interrupted submissions and synchronise an already open claims database with the ledger."""
    busy = batching(session)
    await book.require_owner(session.identity)
    await billing.finish(busy, book)
    return ClaimsContext(busy, book, await catch_up(busy, book))


def batching(session: Session) -> Together:
    """Return a session of the same sender in which concurrent operations share a transaction."""
    return Together(
        session.rpc,
        session.genesis,
        session.wallet,
        clock_ms=lambda: session.clock_ms,
        sender=session.identity,
        certified=True,
    )


def file_or_name(text: str) -> Path | str:
    """Parse an argument as a file path or else as a claim's name. Raises Refused `cli.unreadable`."""
    path = named_file(text)
    if path is not None:
        return path
    if Path(text).suffix.casefold() in DOCUMENTS:
        raise Refused("cli.unreadable", f"{text}: there is no such file")
    return text


# --- cards ----------------------------------------------------------------------------------------------------------


def shown_card(text: str) -> bytes:
    """Return the 16-byte provider-facing part of a member card, from a code, a link or a file.

    Given the patient's private code, it returns only that part. Raises Refused `claims.bad_code`.
    """
    return _only({Card(b"", one).look if cards.is_whole(one) else one for one in _codes(text)}, text)


def whole_card(text: str) -> bytes:
    """Return a member card's 16-byte secret from the patient's private code, link or file.

    Raises Refused `claims.bad_code`.
    """
    found = _codes(text)
    whole = {one for one in found if cards.is_whole(one)}
    if found and not whole:
        raise BAD_CODE("this is the code for providers: use the patient's private code")
    return _only(whole, text)


def asked_card(card: str | None) -> str:
    """Return the card code, prompting for it if it is missing. Other local users can see command-line arguments."""
    return card if card is not None else str(typer.prompt("Member card code", err=True))


def _codes(text: str) -> list[bytes]:
    path = named_file(text)
    return [cards.read(text)] if path is None else codes_in(path, cards.read)


def _only(found: set[bytes], text: str) -> bytes:
    if len(found) != 1:
        raise BAD_CODE(f"{text}: it contains {len(found) or 'no'} cards; type the code of one")
    return next(iter(found))
