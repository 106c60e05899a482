"""The `consilium claims list`, `show`, `remittance` and `clear` commands, for both payers and providers."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit import Answer, Node, anybody, argument, example, group, naming, option, signed
from consilium.applications.claims import client
from consilium.applications.claims.cli import tables
from consilium.applications.claims.cli.context import BookOption, ClaimArgument, ClaimsContext, opened
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import CLEARED_MAX
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.errors import UNKNOWN_PAYMENT
from consilium.applications.claims.formats.fhir_export import write_remittance, write_reply
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.client import SECRET_MODE, Session, free_path, private_folder, write_new

app = group()

FhirOption = Annotated[
    Path | None,
    option("--fhir FILE", "Export the other party's document as FHIR R4.", parser=free_path),
]


@app.command(
    "list",
    epilog=example(
        "consilium claims list --node demo/node-1",
        "consilium claims list --overdue --node demo/node-0",
        "consilium claims list --fhir inbox --node demo/node-1",
    ),
)
@signed(by=anybody)
async def list_(
    session: Session,
    chosen: Node,
    everything: Annotated[bool, option("--all", "Include closed claims.")] = False,
    overdue: Annotated[
        bool, option("--overdue", "List only claims for which the payer has missed the deadline.")
    ] = False,
    folder: Annotated[
        Path | None,
        option(
            "--fhir DIR",
            "Export the other parties' documents as FHIR R4, one file each. Existing files are skipped.",
        ),
    ] = None,
    review: Annotated[
        bool, option("--review", "List only the claims that await your manual review.")
    ] = False,
    *,
    book: BookOption = None,
) -> Answer:
    """List claims that are new, await a decision or payment, or were denied."""
    async with opened(session, chosen, book) as office:
        found = await office.claims(everything=everything)
        if folder is not None:
            payments = [one for one in await office.book.payments() if one.provider == session.identity]
            _write(folder, await office.claims(everything=True), payments, session.identity)
        time_ms = await session.tip_ms()
        if overdue:
            found = [one for one in found if one.is_overdue(time_ms)]
        if review:
            found = [one for one in found if await office.needs_review(one)]
        return tables.listed(found, session.identity, time_ms, await office.book.unread())


def _write(folder: Path, found: Sequence[ClaimStatus], payments: Sequence[KnownPayment], who: bytes) -> None:
    """Write each document from the other party to its own file. A revised response gets a new file."""
    private_folder(folder)
    documents = {f"payment-{one.id.hex()}": write_remittance(one.text.remittance) for one in payments}
    for claim, state in found:
        document = _theirs(claim, who)
        if claim.provider != who:
            documents[f"claim-{claim.id.hex()}"] = document
        elif document and state is not None and state.reply is not None:
            documents[f"answer-{claim.id.hex()}-{state.reply.hex()[:8]}"] = document
    for name, document in documents.items():
        path = folder / f"{name}.{'xml' if document.lstrip()[:1] == b'<' else 'json'}"
        if not path.exists():
            write_new(path, document, SECRET_MODE)


def _theirs(claim: KnownClaim, who: bytes) -> bytes:
    """Return the other party's document: the claim for a payer, or the response (empty if pending) for a provider."""
    if claim.provider != who:
        return claim.text.bill.document
    insurer = institution_reference(claim.payer, naming.current().called(claim.payer))
    return b"" if claim.reply is None else write_reply(claim.text.bill, claim.reply.reply, insurer)


@app.command(
    "show",
    epilog=example(
        "consilium claims show 4711 --node demo/node-0",
        "consilium claims show 4711 --fhir answer.json --node demo/node-0",
    ),
)
@signed(by=anybody)
async def show(
    session: Session, chosen: Node, claim: ClaimArgument, fhir: FhirOption = None, *, book: BookOption = None
) -> Answer:
    """Show each line of a claim: the charge, the payer's decision and reasons, and the patient's share."""
    async with opened(session, chosen, book) as office:
        known = await office.claim(claim)
        (seen,) = await office.seen([known.id])
        appeal = await office.appeal(seen)
        by_plan = await office.by_plan(seen)
        similar = await office.similar(seen)
    if fhir is not None:
        write_new(fhir, _theirs(known, session.identity) or known.text.bill.document, SECRET_MODE)
    return tables.shown(seen, await session.tip_ms(), appeal, by_plan, similar)


@app.command(
    "remittance",
    epilog=example(
        "consilium claims remittance --node demo/node-0",
        "consilium claims remittance 3f2a… --fhir payment.json --node demo/node-0",
    ),
)
@signed(by=anybody)
async def remittance(
    session: Session,
    chosen: Node,
    payment: Annotated[
        str | None,
        argument("[PAYMENT]", "The payment's number, or a prefix of its ledger id.", show_default="list all"),
    ] = None,
    fhir: FhirOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Show the remittance advice for a payment: which claims it settles, and for how much."""
    if payment is None and fhir is not None:
        raise typer.BadParameter("--fhir exports one payment: give its number or id")
    async with opened(session, chosen, book) as office:
        if payment is None:
            return tables.payments(await office.book.payments())
        known = await payment_named(office, payment)
        claims = {one.claim.id: one.claim for one in await office.seen(known.claims)}
    if fhir is not None:
        write_new(fhir, write_remittance(known.text.remittance), SECRET_MODE)
    return tables.payment(known, claims)


async def payment_named(office: ClaimsContext, typed: str) -> KnownPayment:
    """Look up a payment by number, or else by id prefix. Raises Refused `claims.unknown_payment`."""
    digits = typed.strip().rstrip("\N{HORIZONTAL ELLIPSIS}").lower()
    candidates = await office.book.payments_like(typed, digits)
    found = [
        one for one in candidates if typed in [name.rpartition("|")[2] for name in one.text.remittance.names]
    ] or [one for one in candidates if one.id.hex().startswith(digits)]
    if len(found) != 1:
        raise UNKNOWN_PAYMENT(f"{typed!r}: {len(found) or 'none'}")
    return found[0]


@app.command("clear", epilog=example("consilium claims clear --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """Remove your institution's claims and payments from the ledger if they have been closed for 400 days.

    They stay in the local database. If you need a proof of a claim, archive it first with `keep`.
    """
    async with opened(session, chosen, book) as office:
        time_ms = await session.tip_ms()
        ids = await office.over(time_ms)
        for start in range(0, len(ids), CLEARED_MAX):
            await client.clear(office.session, ids[start : start + CLEARED_MAX])
    return Answer(
        {"cleared": [one.hex() for one in ids]}, f"Removed from the ledger: {len(ids)} claims and payments"
    )
