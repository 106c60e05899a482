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
    """Return the ids of the tables that `tables` returns."""
    state = CertifiedState(session.rpc)
    owners = [owner] if owner else await state.judge(contract.openers)
    listed = await in_parts(owners, partial(standing, session, contract.OWN, contract.TABLES))
    return [one.id for some in listed for one in some]


async def table(session: Session, identifier: bytes) -> Table:
    """Return a table, even if it is closed. Raises `questions.unknown` or `questions.bad_questions`."""
    known = await session.state(contract.TABLES, identifier)
    if known is None:
        raise contract.UNKNOWN(f"table {identifier.hex()}")
    _, content = await documents.fetch(session.rpc, known.document)
    return Table(identifier, known, design.read(content))


async def inquiries(session: Session) -> list[tuple[bytes, Inquiry]]:
    """Return the inquiries that the session's institution sent or received, ordered by end time."""
    own = await standing(session, contract.OWN, contract.TABLES)
    keys = [session.identity, *(one.id for one in own)]
    found = await in_parts(keys, partial(standing, session, contract.LISTED, contract.INQUIRIES))
    every = {one.id: one for some in found for one in some}.values()
    return [(one.id, one.thing) for one in sorted(every, key=lambda one: (one.until_ms, one.id))]


async def inquiry(session: Session, identifier: bytes) -> InquiryReport:
    """Return an inquiry and its results, even if it has ended. Raises `questions.unknown` if it does not exist."""
    known = await session.state(contract.INQUIRIES, identifier)
    if known is None:
        raise contract.UNKNOWN(f"inquiry {identifier.hex()}")
    time_ms = await session.tip_ms()
    asked = await in_parts(known.tables, partial(table, session))
    questions = await read_questions(session, known, asked)
    for one in questions:
        await asyncio.to_thread(matching.report_sensitive_terms, one)
    raw = await session.rpc.states([contract.SAID.key(identifier, one) for one in known.tables])
    said = [None if one is None else contract.SAID.decode(one) for one in raw]
    parts = [
        SiteAnswer(
            one.id,
            one.about.owner,
            its,
            results.read(heard.content, its) if heard and heard.content else None,
        )
        for one, its, heard in zip(asked, questions, said, strict=True)
    ]
    sites = [
        Site(
            one,
            contract.answer_status(known, its, time_ms),
            part.content is not None and results.REFUSED in part.content.why,
            privacy_budget.count_margin(part.design, known.cost),
        )
        for one, its, part in zip(asked, said, parts, strict=True)
    ]
    return InquiryReport(identifier, known, tuple(sites), tuple(results.combine_answers(parts, known.cost)))


async def read_questions(session: Session, known: Inquiry, asked: Sequence[Table]) -> list[Design]:
    """Return the inquiry's questions for each table, interpreted with that table's columns."""
    if known.way == contract.EXACT:
        return [one.design for one in asked]
    _, content = await documents.fetch(session.rpc, known.document)
    return [design.read(content, one.design) for one in asked]
