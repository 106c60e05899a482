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
    listed = await queries.inquiries(context.session)
    return await in_parts([identifier for identifier, _ in listed], partial(_describe, context.session))


async def read_inquiry(context: Context, request: Request) -> bodies.Inquiry:
    """Return an inquiry, even if it has ended."""
    return await _describe(context.session, path_id(request))


async def ask(context: Context, request: Request) -> bodies.Inquiry:
    """Send an inquiry."""
    wanted: bodies.NewInquiry = request.value
    identifier = await client.ask(
        context.session,
        [bytes.fromhex(one) for one in wanted.tables],
        None if wanted.questions is None else msgspec.json.encode(wanted.questions),
        wanted.cost,
        identifier=context.stable_secret("inquiry")[:ID_BYTES],
    )
    return await _describe(context.session, identifier)


async def decide(context: Context, request: Request) -> bodies.Inquiry:
    """Commit to an answer or a refusal, and reveal it if the other institutions have committed too."""
    session, store, inquiry = context.session, store_of(context), path_id(request)
    decision, table = request.value.decision, bytes.fromhex(request.value.table)
    await client.asked_of(session, inquiry, table)  # This fails unless the table is the institution's.
    said = await session.state(contract.SAID, inquiry, table)
    saved = await asyncio.to_thread(store.answer, inquiry, table)
    if (
        saved is not None
        and decision != "release"
        and (results.REFUSED in saved.content) != (decision == "refuse")
    ):
        raise contract.DONE_ALREADY("the institution has already made the opposite decision")
    if said is None and decision == "approve":
        await _commit(context, inquiry, table)
    elif said is None and decision == "refuse":
        await client.refuse(session, inquiry, store, table)
    found = await _describe(session, inquiry)
    is_pending = said is None or (said.content is None and said.departed is None)
    if is_pending and (found.may_release or decision == "release"):
        await client.reveal(session, inquiry, store, table)
        return await _describe(session, inquiry)
    return found


async def _commit(context: Context, inquiry: bytes, table: bytes) -> None:
    """Count the table's members. All consenting patients' charts are read, so that the log reveals no cohort."""
    require_engine()
    session, store = context.session, store_of(context)
    about = await _stored(session, inquiry)
    if await session.tip_ms() >= about.commit_until_ms:
        raise contract.NOT_NOW("the deadline for answers has passed")
    asked = await client.asked_of(session, inquiry, table)
    rows = await client.read_charts(session, asked, await terminology_of(context.database))
    tables_of = await asyncio.to_thread(store.memberships, [one.patient for one in rows])
    members = [one for one in rows if table in tables_of[one.patient]]
    if not members:
        raise SHELF("the institution's database has no consenting patient in this table")
    await client.commit(session, inquiry, members, store, table)


async def _stored(session: Session, identifier: bytes) -> contract.Inquiry:
    about = await session.state(contract.INQUIRIES, identifier)
    if about is None:
        raise contract.UNKNOWN(f"inquiry {identifier.hex()}")
    return about


async def _describe(session: Session, identifier: bytes) -> bodies.Inquiry:
    about = await _stored(session, identifier)
    described = partial(
        bodies.Inquiry,
        id=identifier.hex(),
        asker=about.asker.hex(),
        is_own=about.asker == session.identity,
        cost=about.cost,
        commit_until_ms=about.commit_until_ms,
        until_ms=about.until_ms,
        may_release=contract.may_reveal(about, await session.tip_ms()),
    )
    try:
        report = await queries.inquiry(session, identifier)
    except Refused as refused:
        if refused.code not in UNREADABLE:
            raise
        return described(error=refused.words)
    sites = [
        bodies.Site(
            bodies.table_of(site.table, session.identity),
            "refused" if site.has_refused else site.standing,
            site.margin,
        )
        for site in report.sites
    ]
    return described(
        questions=[one.label for one in report.told], sites=sites, results=bodies.results_of(report)
    )
