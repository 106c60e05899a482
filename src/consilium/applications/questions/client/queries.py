"""Query tables and inquiries, with their published designs and the institutions' answers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from consilium.appkit import active_items_of as standing
from consilium.applications.questions import contract
from consilium.applications.questions.contract import AnswerStatus, AskedTable, Inquiry
from consilium.applications.questions.formats import results
from consilium.applications.questions.formats.results import QuestionResult, SiteAnswer
from consilium.applications.questions.model import design, matching, privacy_budget
from consilium.applications.questions.model.design import Design
from consilium.client import CertifiedState, Session, in_parts, published_documents as documents


@dataclass(frozen=True, slots=True)
class Table:
    """A table that can be queried, with its ledger state and design."""

    id: bytes
    about: AskedTable
    design: Design


@dataclass(frozen=True, slots=True)
class Site:
    """A table in an inquiry, with its owner's answer status and the error bound of its counts."""

    table: Table
    standing: AnswerStatus
    has_refused: bool = False
    margin: float = 0.0


@dataclass(frozen=True, slots=True)
class InquiryReport:
    """An inquiry with each institution's status and the combined results."""

    id: bytes
    about: Inquiry
    sites: tuple[Site, ...]
    told: tuple[QuestionResult, ...]


async def tables(session: Session, owner: bytes | None = None) -> list[Table]:
    """Return the open tables of one institution, or of all institutions."""
    return await in_parts(await table_ids(session, owner), partial(table, session))


async def table_ids(session: Session, owner: bytes | None = None) -> list[bytes]:
    """Return the ids of the open tables of one institution, or of all institutions."""
    state = CertifiedState(session.rpc)
    owners = [owner] if owner else await state.judge(contract.openers)
    tables_per_owner = await in_parts(owners, partial(standing, session, contract.OWN, contract.TABLES))
    return [active_table.id for owner_tables in tables_per_owner for active_table in owner_tables]


async def table(session: Session, table_id: bytes) -> Table:
    """Return a table, even if it is closed. Raises `questions.unknown` or `questions.bad_questions`."""
    table_state = await session.state(contract.TABLES, table_id)
    if table_state is None:
        raise contract.UNKNOWN(f"table {table_id.hex()}")
    _, content = await documents.fetch(session.rpc, table_state.document)
    return Table(table_id, table_state, design.read(content))


async def inquiries(session: Session) -> list[tuple[bytes, Inquiry]]:
    """Return the inquiries that the session's institution sent or received, ordered by end time."""
    own_tables = await standing(session, contract.OWN, contract.TABLES)
    list_keys = [session.identity, *(active_table.id for active_table in own_tables)]
    inquiries_per_key = await in_parts(
        list_keys, partial(standing, session, contract.LISTED, contract.INQUIRIES)
    )
    distinct_inquiries = {
        active_inquiry.id: active_inquiry
        for key_inquiries in inquiries_per_key
        for active_inquiry in key_inquiries
    }.values()
    return [
        (active_inquiry.id, active_inquiry.thing)
        for active_inquiry in sorted(
            distinct_inquiries, key=lambda active_inquiry: (active_inquiry.until_ms, active_inquiry.id)
        )
    ]


async def inquiry(session: Session, identifier: bytes) -> InquiryReport:
    """Return an inquiry and its results, even if it has ended. Raises `questions.unknown` if it does not exist."""
    inquiry_state = await session.state(contract.INQUIRIES, identifier)
    if inquiry_state is None:
        raise contract.UNKNOWN(f"inquiry {identifier.hex()}")
    time_ms = await session.tip_ms()
    queried_tables = await in_parts(inquiry_state.tables, partial(table, session))
    designs = await read_questions(session, inquiry_state, queried_tables)
    for table_design in designs:
        await asyncio.to_thread(matching.report_sensitive_terms, table_design)
    encoded_answers = await session.rpc.states(
        [contract.SAID.key(identifier, table_id) for table_id in inquiry_state.tables]
    )
    stored_answers = [
        None if encoded_answer is None else contract.SAID.decode(encoded_answer)
        for encoded_answer in encoded_answers
    ]
    site_answers = [
        SiteAnswer(
            queried_table.id,
            queried_table.about.owner,
            table_design,
            results.read(stored_answer.content, table_design)
            if stored_answer and stored_answer.content
            else None,
        )
        for queried_table, table_design, stored_answer in zip(
            queried_tables, designs, stored_answers, strict=True
        )
    ]
    sites = [
        Site(
            queried_table,
            contract.answer_status(inquiry_state, stored_answer, time_ms),
            site_answer.content is not None and results.REFUSED in site_answer.content.why,
            privacy_budget.count_margin(site_answer.design, inquiry_state.cost),
        )
        for queried_table, stored_answer, site_answer in zip(
            queried_tables, stored_answers, site_answers, strict=True
        )
    ]
    return InquiryReport(
        identifier,
        inquiry_state,
        tuple(sites),
        tuple(results.combine_answers(site_answers, inquiry_state.cost)),
    )


async def read_questions(
    session: Session, inquiry_state: Inquiry, queried_tables: Sequence[Table]
) -> list[Design]:
    """Return the inquiry's questions for each table, interpreted with that table's columns."""
    if inquiry_state.way == contract.EXACT:
        return [queried_table.design for queried_table in queried_tables]
    _, content = await documents.fetch(session.rpc, inquiry_state.document)
    return [design.read(content, queried_table.design) for queried_table in queried_tables]
