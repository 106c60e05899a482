"""Shared context of the claims commands: the institution's local database, member cards and claim look-up."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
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
from consilium.applications.claims.errors import BAD_CODE, UNKNOWN_CLAIM
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import ResponseDocument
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

    async def load_statuses(self, claim_ids: Sequence[bytes]) -> list[ClaimStatus]:
        """Return the claims with these ids from the local database, each with its ledger state."""
        claims = [claim for claim_id in claim_ids if (claim := await self.book.claim(claim_id)) is not None]
        states = await client.look(self.session, [claim.id for claim in claims])
        return [ClaimStatus(*pair) for pair in zip(claims, states, strict=True)]

    async def load_status(self, claim: KnownClaim) -> ClaimStatus:
        """Return one claim with its ledger state. Raises Refused if an erasure has deleted it meanwhile."""
        if not (statuses := await self.load_statuses([claim.id])):
            raise UNKNOWN_CLAIM(claim.id.hex())
        return statuses[0]

    async def claims(self, *, everything: bool = False) -> list[ClaimStatus]:
        """Return the institution's open claims as payer and provider, oldest first, or all of them if `everything`."""
        list_ids = self.book.ids if everything else self.book.open_ids
        ids = [claim_id for side in SIDES for claim_id in await list_ids(side, self.session.identity)]
        statuses = await self.load_statuses(list(dict.fromkeys(ids)))
        return [status for status in statuses if everything or not status.is_used_up]

    async def appeal(self, status: ClaimStatus) -> str | None:
        """Return the provider's reason for the open appeal, or None if there is none."""
        if status.state is None or status.state.appealed is None:
            return None
        view = await self.billing.view(status.claim)
        return (await client.appeal_of(self.session, view, status.claim.id)).reason

    async def plan_decision(self, status: ClaimStatus) -> ResponseDocument | None:
        """Return the plan's adjudication of a claim that awaits this payer, or None if there is none."""
        if not status.waits or status.claim.payer != self.session.identity:
            return None
        with suppress(Refused):
            return await self.paying.decide(status.claim, reviewed=True)
        return None

    async def needs_review(self, status: ClaimStatus) -> bool:
        """Return whether this payer has pended a claim, or must not approve it without a review."""
        if not status.waits or status.state is None or status.claim.payer != self.session.identity:
            return False
        is_pended = status.state.state == "pended"
        return (
            is_pended
            or await duplicates.suspicion(self.session, self.book, status.claim, status.state) is not None
        )

    async def similar(self, status: ClaimStatus) -> list[KnownClaim]:
        """Return the earlier claims of which this undecided claim may be a duplicate."""
        if not status.waits or status.state is None:
            return []
        return await duplicates.similar_claims(self.session, self.book, status.claim, status.state)

    async def expired_ids(self, time_ms: int) -> list[bytes]:
        """Return the ids of local claims and payments whose retention period on the ledger has ended."""
        claim_ids = [
            status.claim.id
            for status in await self.claims(everything=True)
            if status.state is not None and time_ms >= status.state.until_ms and is_over(status.state)
        ]
        payment_ids = [payment.id for payment in await self.book.payments()]
        states = await self.session.states(PAYMENTS, payment_ids)
        return claim_ids + [
            payment_id
            for payment_id, state in zip(payment_ids, states, strict=True)
            if state and time_ms >= state.until_ms
        ]

    async def undecided_claims(self) -> list[KnownClaim]:
        """Return the claims and appeals that await this payer's decision."""
        statuses = await self.load_statuses(await self.book.open_ids("payer", self.session.identity))
        return [status.claim for status in statuses if status.waits]

    async def claim(self, reference: str) -> KnownClaim:
        """Look up a claim by number, identifier or id prefix. Raises Refused `claims.unknown_claim`."""
        return await billing.find_claim(self.book, reference, self.session.identity)


def today(session: Session) -> date:
    """Return today's date in this computer's time zone."""
    return datetime.fromtimestamp(session.clock_ms / 1000, UTC).astimezone().date()


@asynccontextmanager
async def open_claims(session: Session, node: Node, path: Path | None) -> AsyncIterator[ClaimsContext]:
    """Open the institution's claims database and synchronise it with the ledger."""
    async with ClaimsDatabase(StoreLocation.of(session, node, BOOK_FILE, path)) as database:
        yield await synchronise(session, database)


async def log_read(
    claims_context: ClaimsContext, node: Node, path: Path | None, claims: Iterable[KnownClaim]
) -> None:
    """Log that a command shows these claims, in the access logs of their patients."""
    card_codes, session = {claim.look for claim in claims}, claims_context.session
    covers = await claims_context.book.query(lambda tables: [tables.cover(code) for code in card_codes])
    patients = [cover.text.person for cover in covers if cover is not None]
    await StoreLocation.of(session, node, BOOK_FILE, path).log_read(session, "claims", "HPAYMT", patients)


async def synchronise(session: Session, database: ClaimsDatabase) -> ClaimsContext:
    """Resume interrupted submissions and synchronise an already open claims database with the ledger."""
    batch_session = batching(session)
    await database.require_owner(session.identity)
    await billing.finish(batch_session, database)
    return ClaimsContext(batch_session, database, await catch_up(batch_session, database))


def batching(session: Session) -> Together:
    """Return a session for the same sender that combines concurrent operations into one transaction."""
    return Together(
        session.rpc,
        session.genesis,
        session.wallet,
        clock_ms=lambda: session.clock_ms,
        sender=session.identity,
        certified=True,
    )


def file_or_name(text: str) -> Path | str:
    """Return an argument as a path if it names a file, and otherwise as a claim's number or id.

    Raises Refused `cli.unreadable`.
    """
    path = named_file(text)
    if path is not None:
        return path
    if Path(text).suffix.casefold() in DOCUMENTS:
        raise Refused("cli.unreadable", f"{text}: there is no such file")
    return text


# --- cards ----------------------------------------------------------------------------------------------------------


def provider_card_code(code_or_path: str) -> bytes:
    """Return the 16-byte provider-facing part of a member card, from a code, a link or a file.

    Given the patient's private code, it returns only that part. Raises Refused `claims.bad_code`.
    """
    return _single_code(
        {Card(b"", code).look if cards.is_private_code(code) else code for code in _read_codes(code_or_path)},
        code_or_path,
    )


def card_secret(code_or_path: str) -> bytes:
    """Return a member card's 16-byte secret from the patient's private code, link or file.

    Raises Refused `claims.bad_code`.
    """
    codes = _read_codes(code_or_path)
    secrets = {code for code in codes if cards.is_private_code(code)}
    if codes and not secrets:
        raise BAD_CODE("this is the code for providers: use the patient's private code")
    return _single_code(secrets, code_or_path)


def prompt_for_card(card_code: str | None) -> str:
    """Return the card code, prompting for it if it is missing. Other local users can see command-line arguments."""
    return card_code if card_code is not None else str(typer.prompt("Member card code", err=True))


def _read_codes(code_or_path: str) -> list[bytes]:
    path = named_file(code_or_path)
    return [cards.read(code_or_path)] if path is None else codes_in(path, cards.read)


def _single_code(codes: set[bytes], code_or_path: str) -> bytes:
    if len(codes) != 1:
        raise BAD_CODE(
            f"{code_or_path}: expected one member card but found {len(codes) or 'none'}; "
            "type the code of the card to use"
        )
    return next(iter(codes))
