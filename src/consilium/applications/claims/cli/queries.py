"""The `consilium claims list`, `show`, `remittance` and `clear` commands, for both payers and providers."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit import Answer, Node, anybody, argument, example, exists, group, naming, option, signed
from consilium.applications.claims import client
from consilium.applications.claims.cli import tables
from consilium.applications.claims.cli.context import (
    BookOption,
    ClaimArgument,
    ClaimsContext,
    log_read,
    open_claims,
)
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
    async with open_claims(session, chosen, book) as claims_context:
        statuses = await claims_context.claims(everything=everything)
        if folder is not None:
            payments = [
                payment
                for payment in await claims_context.book.payments()
                if payment.provider == session.identity
            ]
            all_statuses = await claims_context.claims(everything=True)
            await log_read(claims_context, chosen, book, [status.claim for status in all_statuses])
            _export_documents(folder, all_statuses, payments, session.identity)
        time_ms = await session.tip_ms()
        if overdue:
            statuses = [status for status in statuses if status.is_overdue(time_ms)]
        if review:
            statuses = [status for status in statuses if await claims_context.needs_review(status)]
        await log_read(claims_context, chosen, book, [status.claim for status in statuses])
        return tables.list_answer(statuses, session.identity, time_ms, await claims_context.book.unread())


def _export_documents(
    folder: Path, statuses: Sequence[ClaimStatus], payments: Sequence[KnownPayment], institution: bytes
) -> None:
    """Write each document from the other party to its own file. A revised response gets a new file."""
    private_folder(folder)
    documents = {
        f"payment-{payment.id.hex()}": write_remittance(payment.text.remittance) for payment in payments
    }
    for claim, state in statuses:
        document = _counterparty_document(claim, institution)
        if claim.provider != institution:
            documents[f"claim-{claim.id.hex()}"] = document
        elif document and state is not None and state.reply is not None:
            documents[f"answer-{claim.id.hex()}-{state.reply.hex()[:8]}"] = document
    for name, document in documents.items():
        path = folder / f"{name}.{'xml' if document.lstrip()[:1] == b'<' else 'json'}"
        if not exists(path):
            write_new(path, document, SECRET_MODE)


def _counterparty_document(claim: KnownClaim, institution: bytes) -> bytes:
    """Return the other party's document: the claim for a payer, or the response (empty if pending) for a provider."""
    if claim.provider != institution:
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
    async with open_claims(session, chosen, book) as claims_context:
        known_claim = await claims_context.claim(claim)
        status = await claims_context.load_status(known_claim)
        appeal_reason = await claims_context.appeal(status)
        plan_reply = await claims_context.plan_decision(status)
        similar_claims = await claims_context.similar(status)
        await log_read(claims_context, chosen, book, [known_claim, *similar_claims])
    if fhir is not None:
        write_new(
            fhir,
            _counterparty_document(known_claim, session.identity) or known_claim.text.bill.document,
            SECRET_MODE,
        )
    return tables.claim_answer(status, await session.tip_ms(), appeal_reason, plan_reply, similar_claims)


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
    async with open_claims(session, chosen, book) as claims_context:
        if payment is None:
            return tables.payments(await claims_context.book.payments())
        known_payment = await find_payment(claims_context, payment)
        claims_by_id = {
            status.claim.id: status.claim
            for status in await claims_context.load_statuses(known_payment.claims)
        }
        await log_read(claims_context, chosen, book, claims_by_id.values())
    if fhir is not None:
        write_new(fhir, write_remittance(known_payment.text.remittance), SECRET_MODE)
    return tables.payment(known_payment, claims_by_id)


async def find_payment(claims_context: ClaimsContext, reference: str) -> KnownPayment:
    """Look up a payment by number, or else by id prefix. Raises Refused `claims.unknown_payment`."""
    id_prefix = reference.strip().rstrip("\N{HORIZONTAL ELLIPSIS}").lower()
    candidate_payments = await claims_context.book.payments_like(reference, id_prefix)
    matching_payments = [
        payment
        for payment in candidate_payments
        if reference in [name.rpartition("|")[2] for name in payment.text.remittance.names]
    ] or [payment for payment in candidate_payments if payment.id.hex().startswith(id_prefix)]
    if len(matching_payments) != 1:
        raise UNKNOWN_PAYMENT(
            f"{reference!r}: expected one payment with this number or id but found {len(matching_payments) or 'none'}"
        )
    return matching_payments[0]


@app.command("clear", epilog=example("consilium claims clear --node demo/node-0"))
@signed(by=anybody)
async def clear(session: Session, chosen: Node, *, book: BookOption = None) -> Answer:
    """Remove your institution's claims and payments from the ledger if they have been closed for 400 days.

    They stay in the local database. If you need a proof of a claim, archive it first with `keep`.
    """
    async with open_claims(session, chosen, book) as claims_context:
        time_ms = await session.tip_ms()
        expired_ids = await claims_context.expired_ids(time_ms)
        for start in range(0, len(expired_ids), CLEARED_MAX):
            await client.clear(claims_context.session, expired_ids[start : start + CLEARED_MAX])
    return Answer(
        {"cleared": [cleared_id.hex() for cleared_id in expired_ids]},
        f"Removed from the ledger: {len(expired_ids)} claims and payments",
    )
