"""The handlers that send inquiries, show their results, and approve or refuse them."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec

from consilium.appkit import Context, Request, terminology_of
from consilium.applications.questions import client, contract
from consilium.applications.questions.client import queries
from consilium.applications.questions.errors import SHELF
from consilium.applications.questions.formats import results
from consilium.applications.questions.routes import bodies
from consilium.applications.questions.routes.tables import UNREADABLE, path_id, require_engine, store_of
from consilium.client import Session, in_parts
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused


async def list_inquiries(context: Context, _request: Request) -> list[bodies.Inquiry]:
    """List the current inquiries that the institution sent or received."""
    inquiries = await queries.inquiries(context.session)
    return await in_parts([inquiry_id for inquiry_id, _ in inquiries], partial(_describe, context.session))


async def read_inquiry(context: Context, request: Request) -> bodies.Inquiry:
    """Return an inquiry, even if it has ended."""
    return await _describe(context.session, path_id(request))


async def ask(context: Context, request: Request) -> bodies.Inquiry:
    """Send an inquiry to one or more tables, and return its current state."""
    body: bodies.NewInquiry = request.value
    inquiry_id = await client.ask(
        context.session,
        [bytes.fromhex(table_id) for table_id in body.tables],
        None if body.questions is None else msgspec.json.encode(body.questions),
        body.cost,
        identifier=context.stable_secret("inquiry")[:ID_BYTES],
    )
    return await _describe(context.session, inquiry_id)


async def decide(context: Context, request: Request) -> bodies.Inquiry:
    """Apply a data steward's decision: commit to an answer or a refusal, and reveal it once the others have
    committed.
    """
    session, store, inquiry_id = context.session, store_of(context), path_id(request)
    decision, table_id = request.value.decision, bytes.fromhex(request.value.table)
    await client.asked_of(session, inquiry_id, table_id)  # This fails unless the table is the institution's.
    ledger_answer = await session.state(contract.SAID, inquiry_id, table_id)
    saved_answer = await asyncio.to_thread(store.answer, inquiry_id, table_id)
    if (
        saved_answer is not None
        and decision != "release"
        and (results.REFUSED in saved_answer.content) != (decision == "refuse")
    ):
        raise contract.DONE_ALREADY("the institution has already made the opposite decision")
    if ledger_answer is None and decision == "approve":
        await _commit(context, inquiry_id, table_id)
    elif ledger_answer is None and decision == "refuse":
        await client.refuse(session, inquiry_id, store, table_id)
    description = await _describe(session, inquiry_id)
    is_pending = ledger_answer is None or (ledger_answer.content is None and ledger_answer.departed is None)
    if is_pending and (description.may_release or decision == "release"):
        await client.reveal(session, inquiry_id, store, table_id)
        return await _describe(session, inquiry_id)
    return description


async def _commit(context: Context, inquiry_id: bytes, table_id: bytes) -> None:
    """Compute an answer from the table's patients, and commit to it.

    The charts of all consenting patients are read, so that the access log does not reveal who is in the table.
    """
    require_engine()
    session, store = context.session, store_of(context)
    inquiry_state = await _read_inquiry_state(session, inquiry_id)
    if await session.tip_ms() >= inquiry_state.commit_until_ms:
        raise contract.NOT_NOW("the deadline for answers has passed")
    study_design = await client.asked_of(session, inquiry_id, table_id)
    rows = await client.read_charts(session, study_design, await terminology_of(context.database))
    tables_by_patient = await asyncio.to_thread(store.memberships, [row.patient for row in rows])
    member_rows = [row for row in rows if table_id in tables_by_patient[row.patient]]
    if not member_rows:
        raise SHELF("the institution's database has no consenting patient in this table")
    await client.commit(session, inquiry_id, member_rows, store, table_id)


async def _read_inquiry_state(session: Session, inquiry_id: bytes) -> contract.Inquiry:
    inquiry_state = await session.state(contract.INQUIRIES, inquiry_id)
    if inquiry_state is None:
        raise contract.UNKNOWN(f"inquiry {inquiry_id.hex()}")
    return inquiry_state


async def _describe(session: Session, inquiry_id: bytes) -> bodies.Inquiry:
    inquiry_state = await _read_inquiry_state(session, inquiry_id)
    build_description = partial(
        bodies.Inquiry,
        id=inquiry_id.hex(),
        asker=inquiry_state.asker.hex(),
        is_own=inquiry_state.asker == session.identity,
        cost=inquiry_state.cost,
        commit_until_ms=inquiry_state.commit_until_ms,
        until_ms=inquiry_state.until_ms,
        may_release=contract.may_reveal(inquiry_state, await session.tip_ms()),
    )
    try:
        report = await queries.inquiry(session, inquiry_id)
    except Refused as refusal:
        if refusal.code not in UNREADABLE:
            raise
        return build_description(error=refusal.words)
    sites = [
        bodies.Site(
            bodies.table_of(site.table, session.identity),
            "refused" if site.has_refused else site.standing,
            site.margin,
        )
        for site in report.sites
    ]
    return build_description(
        questions=[question_result.label for question_result in report.told],
        sites=sites,
        results=bodies.results_of(report),
    )
