"""The handlers for studies, and for the tables that an institution opens for them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from consilium.appkit import Context, JobContext, Request, terminology_of
from consilium.applications.questions import client, contract
from consilium.applications.questions.client import queries
from consilium.applications.questions.client.secure import reports, snapshots
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.database.store import FOLDER, AnswerStore
from consilium.applications.questions.errors import NOT_INSTALLED
from consilium.applications.questions.formats import engine
from consilium.applications.questions.model import design
from consilium.applications.questions.model.rows import Row
from consilium.applications.questions.routes import bodies
from consilium.client import Session, in_parts, published_documents as documents
from consilium.contracts.api import DAY_MS, ID_BYTES, documents as published
from consilium.formats import strict
from consilium.ledger.api import Refused

UNREADABLE: Final = (
    "questions.bad_questions",
    "questions.bad_model",
    "documents.withdrawn",
    "codec.malformed",
)
"""The errors that another institution can cause by what it publishes."""
VERSIONS_MAX: Final = 100
"""How many of each institution's newest documents are searched for studies. Inquiries publish documents too."""

TableReader = Callable[[Session, bytes], Awaitable[queries.Table | reports.SecureTable]]


def store_of(context: JobContext) -> AnswerStore:
    """Return the institution's answer store."""
    return AnswerStore(context.folder / FOLDER, context.database)


def path_id(request: Request) -> bytes:
    """Return the id in the request's path. Raises `questions.unknown` if it is malformed."""
    with suppress(ValueError):
        if len(found := bytes.fromhex(request.path["id"])) == ID_BYTES:
            return found
    raise contract.UNKNOWN("an id has 32 hexadecimal digits")


def require_engine() -> None:
    """Raise `questions.not_installed` before any chart is read in vain."""
    if not engine.is_installed():
        raise NOT_INSTALLED()


async def engine_status(_context: Context, _request: Request) -> bodies.Engine:
    """Say whether the gateway can count."""
    return bodies.Engine(engine.is_installed())


async def list_studies(context: Context, _request: Request) -> list[bodies.ListedStudy]:
    """List the studies of all institutions, newest first for each."""
    newest = await documents.find(context.session.rpc, None, client.DOCUMENT)
    found = await in_parts([one.digest for one in newest], partial(_studies, context.session))
    return [study for some in found for study in some]


async def _studies(session: Session, newest: bytes) -> list[bodies.ListedStudy]:
    found: list[bodies.ListedStudy] = []
    digest: bytes | None = newest
    for _ in range(VERSIONS_MAX):
        about = None if digest is None else await session.state(published.DOCUMENTS, digest)
        if digest is None or about is None:
            break
        if about.withdrawn_ms is None and about.size <= design.FILE_BYTES_MAX:
            _, content = await documents.fetch(session.rpc, digest)
            with suppress(Refused):  # The questions of an inquiry are not a study.
                study = bodies.study_of(digest, await asyncio.to_thread(design.read, content))
                found.append(bodies.ListedStudy(study, about.publisher.hex()))
        digest = about.replaces
    return found


async def publish_study(context: Context, request: Request) -> bodies.PublishedStudy:
    """Publish a study or a ViewDefinition. The same content has no second effect if it is the newest document."""
    with strict.collect() as notes:
        study = await asyncio.to_thread(design.read_file, request.body)
        digest = await client.publish(context.session, request.body)
    return bodies.PublishedStudy(bodies.study_of(digest, study), notes.lines)


async def list_tables(context: Context, _request: Request) -> list[bodies.Table]:
    """List the open tables. One whose study is invalid cannot be queried, and must not hide the others."""
    session = context.session

    async def readable(read: TableReader, identifier: bytes) -> list[bodies.Table]:
        try:
            return [bodies.table_of(await read(session, identifier), session.identity)]
        except Refused as refused:
            if refused.code not in UNREADABLE:
                raise
            return []

    found = await in_parts(await queries.table_ids(session), partial(readable, queries.table))
    found += await in_parts(await reports.secure_table_ids(session), partial(readable, reports.secure_table))
    return [table for some in found for table in some]


async def open_table(context: Context, request: Request) -> bodies.Table:
    """Open a table of all patients who consent to research."""
    session, name = context.session, context.stable_secret("table").hex()
    wanted: bodies.NewTable = request.value
    identifier, document = contract.table_id(session.identity, name), bytes.fromhex(wanted.study)
    askers = [bytes.fromhex(one) for one in wanted.askers]
    until_ms = await session.tip_ms() + wanted.days * DAY_MS
    if wanted.secure:
        if wanted.budget:
            raise contract.BUDGET_SPENT("a secure table has no budget")
        if await session.state(version_2.SECURE_TABLES, identifier) is None:
            study = snapshots.exact_values(await client.read_document(session, document))
            rows = await _available_rows(context, study, is_secure=True)
            await client.open_secure(
                session, name, document, until_ms, rows, store_of(context), askers=askers
            )
    elif await session.state(contract.TABLES, identifier) is None:
        require_engine()
        study = await client.read_document(session, document)
        if not wanted.budget:
            design.require_exact_answers(study)
        await client.open(
            session,
            name,
            document,
            until_ms,
            await _available_rows(context, study, is_secure=False),
            store_of(context),
            budget=wanted.budget,
            askers=askers,
            leave_out=wanted.leave_out,
        )
    return bodies.table_of(await _table(session, identifier), session.identity)


async def _available_rows(context: Context, study: design.Design, *, is_secure: bool) -> list[Row]:
    """Read the consenting patients' charts. A patient is never in both a secure table and a table of another mode."""
    rows = await client.read_charts(context.session, study, await terminology_of(context.database))
    modes = await asyncio.to_thread(store_of(context).modes, [one.patient for one in rows])
    taken = {patient for patient, mode in modes.items() if (mode == version_2.SECURE) != is_secure}
    if taken and len(taken) == len(rows):
        raise contract.BOTH_WAYS("every consenting patient is already in a table of another mode")
    return [one for one in rows if one.patient not in taken]


async def _table(session: Session, identifier: bytes) -> queries.Table | reports.SecureTable:
    is_secure = await session.state(version_2.SECURE_TABLES, identifier) is not None
    return await (reports.secure_table if is_secure else queries.table)(session, identifier)


async def close_table(context: Context, request: Request) -> None:
    """Close a table, unless it is closed already."""
    session, own = context.session, context.session.identity
    table = await _table(session, path_id(request))
    still_open = [*await queries.table_ids(session, own), *await reports.secure_table_ids(session, own)]
    if table.about.owner != own or table.id in still_open:
        await client.close(session, table.id)
