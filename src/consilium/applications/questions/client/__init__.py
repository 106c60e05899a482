"""Client functions for federated queries, including consent checks, disclosure control and noise.

    listed = await client.publish(university, raw)                                # columns and questions
    table = await client.open(hospital, "Asthma", listed, until_ms, rows, shelf)  # checks the whole list
    asked = await client.ask(university, [table.id, …])
    await client.commit(hospital, asked, rows, shelf)                             # checks each patient's consent
    await client.reveal(hospital, asked, shelf)                                   # after all have committed
    (told, *_) = (await queries.inquiry(university, asked)).told

Secure aggregation adds up three or more institutions' counts, or fits a regression model, and hides each one's part:

    table, _ = await client.open_secure(hospital, "Heart", listed, until_ms, rows, shelf)
    fit = await client.aggregate(university, [table, …], model)
    await client.join(hospital, fit, shelf)
    report = await client.contribute(hospital, fit, shelf, wait_s=600)            # all institutions at the same time

Every operation is dry-run before it is sent, because a rejected transaction stays in the chain permanently.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.applications.questions import contract
from consilium.applications.questions.client import charts
from consilium.applications.questions.client.differencing import without_revealing_means
from consilium.applications.questions.client.queries import (
    Table,
    inquiries as inquiries,
    read_questions,
    table as table_of,
    tables as tables,
)
from consilium.applications.questions.client.secure import reports, site, snapshots
from consilium.applications.questions.client.secure.reports import (
    AggregationReport,
    aggregation as aggregation,
    aggregations as aggregations,
    secure_tables as secure_tables,
)
from consilium.applications.questions.contract import EXACT, NOISY, Way, version_2
from consilium.applications.questions.database.store import Answer, AnswerStore
from consilium.applications.questions.errors import (
    BAD_QUESTIONS,
    NO_RESULT,
    NOT_ACTIVE,
    NOT_ANONYMOUS,
    SHELF,
    SINGLES_OUT,
)
from consilium.applications.questions.formats import engine, results
from consilium.applications.questions.formats.counting_process import Alike, Cell, Counted
from consilium.applications.questions.model import design
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.matching import report_sensitive_terms, unknown_counts
from consilium.applications.questions.model.rows import Row, columns
from consilium.applications.questions.model.secure.analysis import StopAggregation
from consilium.applications.questions.model.secure.values import Missing
from consilium.client import (
    RESEARCH as RESEARCH,
    CertifiedState,
    Committed,
    Disclosure,
    Session,
    boxes,
    contract_version,
    new_id,
    published_documents as documents,
    registry,
    rehearse,
    research,
)
from consilium.contracts.api import DAY_MS, MediaType, documents as published
from consilium.formats import terminology, text_files
from consilium.ledger.api import codec

DOCUMENT: Final = "questions.asked"
"""The document name under which an institution publishes all its questions."""
JSON: Final[MediaType] = "application/json"
COMMIT_MS: Final = 7 * DAY_MS
OPEN_MS: Final = 7 * DAY_MS
"""The default length of the reveal phase, which follows the commit phase."""
SALT_BYTES: Final = 32

_RULES: Final = registry.Registry((*registry.CONTRACTS, version_2.CONTRACT))


@dataclass(frozen=True, slots=True)
class Counting:
    """An institution's computed answer, with the number of patients counted and excluded for lack of consent.

    `over_budget` more were excluded because their personal privacy budget is spent. For each count, `unknown` is the
    number of patients whose data does not answer the question. It never leaves the institution.
    """

    design: Design
    counted: Counted
    persons: int
    left_out: int
    over_budget: int = 0
    unknown: Sequence[int] = ()

    @property
    def withheld(self) -> list[tuple[int, Cell]]:
        """The withheld counts, each with its question number."""
        numbers = [number for number, one in enumerate(self.design.questions, 1) for _ in one.cells]
        pairs = zip(numbers, self.counted.cells, strict=True)
        return [(number, cell) for number, cell in pairs if cell.count is None]


# --- tables -----------------------------------------------------------------------------------------------------------


async def publish(session: Session, content: bytes, about: Design | None = None) -> bytes:
    """Publish a table's columns and questions, or questions `about` an existing table, and return the digest.

    The latest version is reused if it is identical.

    Args:
        content: The JSON file.
        about: The design of the existing table that the questions are about.

    Returns:
        The document's digest.

    Raises:
        Refused: `questions.bad_questions` if the content is invalid, and as `documents.publish`.
    """
    await asyncio.to_thread(report_sensitive_terms, design.read_file(content, about))
    return await _publish_document(session, content)


async def _publish_document(session: Session, content: bytes) -> bytes:
    content = text_files.decode(content).encode()  # publish UTF-8 whatever the source encoding
    found = await documents.find(session.rpc, session.identity, DOCUMENT)
    version = found[0].about.version if found else 0
    if found and found[0].about.withdrawn_ms is None:
        same = published.document_digest(session.identity, DOCUMENT, version, JSON, content)
        if found[0].digest == same:
            return same
    digest, done = await documents.publish(session, content, DOCUMENT, version + 1, JSON)
    await session.rpc.wait(done.id, certified=True)  # later operations refer to this document
    return digest


async def read_document(session: Session, document: bytes) -> Design:
    """Fetch and parse a published design.

    Args:
        document: The digest from `publish`.

    Returns:
        The columns and questions.

    Raises:
        Refused: `documents.*` or `questions.bad_questions`.
    """
    _, content = await documents.fetch(session.rpc, document)
    return design.read(content)


async def read_charts(
    session: Session, study: Design, terminology_tables: terminology.Tables | None = None
) -> list[Row]:
    """Build the rows of a study from the charts of all patients who consent to research by this institution.

    The access log shows that all of them were read, and so reveals no cohort.

    Args:
        study: The columns, which a view or a `source` must fill.
        terminology_tables: The institution's value sets and drug tables.

    Returns:
        One row for each patient.

    Raises:
        Refused: `questions.bad_questions` if a column cannot be read from charts.
    """
    return await charts.read(session, await research.consenting_patients(session), study, terminology_tables)


async def check(
    session: Session,
    asked: Design,
    rows: Sequence[Row],
    told: Sequence[Sequence[int | None]] = (),
    earlier: Sequence[Design] = (),
) -> Counting:
    """Compute an exact table's answer locally, without publishing it.

    Patients without research consent are excluded, and counts that could identify a patient are withheld.

    Args:
        asked: The table's columns and questions.
        rows: The patients' data.
        told: The counts of earlier answers, as for `engine.exact`.
        earlier: The question lists of overlapping tables.

    Returns:
        The counts, with the numbers of patients counted and excluded.
    """
    within = await _consenting(session, rows)
    counted = await _exact(asked, within, told, earlier)
    unknown = await asyncio.to_thread(unknown_counts, asked, within)
    return Counting(asked, counted, len(within), len(rows) - len(within), unknown=unknown)


async def open(
    session: Session,
    name: str,
    document: bytes,
    until_ms: int,
    rows: Sequence[Row],
    shelf: AnswerStore,
    *,
    budget: int = 0,
    askers: Sequence[bytes] = (),
    leave_out: bool = False,
) -> Table:
    """Open a table of these patients' data for queries.

    Args:
        name: The institution's name for the table, which cannot be reused.
        document: The digest from `publish`.
        until_ms: The end time, in milliseconds since 1970.
        rows: The patients' data.
        shelf: The institution's store of tables and answers.
        budget: The privacy budget in micro-rho for noisy answers. With 0, the table answers its document's questions
            exactly.
        askers: The institutions that may query the table. An empty list allows all.
        leave_out: Open an exact table even if some counts must be withheld.

    Returns:
        The open table.

    Raises:
        Refused: `questions.singles_out` if an exact count could identify a patient, `questions.both_ways`,
            `questions.other_list` or other `questions.*` codes.
    """
    way: Way = NOISY if budget else EXACT
    body = contract.Open(
        contract.table_id(session.identity, name), document, way, budget, list(askers), until_ms
    )
    await _dry_run(session, "questions.open", body)
    has = await read_document(session, document)
    if way == EXACT and not has.questions:
        raise BAD_QUESTIONS(
            "a table without a budget answers a list of questions, and this document has none"
        )
    patients = [one.patient for one in rows]
    if way == EXACT:
        design.require_exact_answers(has)
    earlier, told = await _before(session, shelf, body.table, way, document, has, patients)
    if way == EXACT and not leave_out:
        require_whole(await check(session, has, rows, told, earlier))
    design.with_earlier_questions(has, earlier)
    await asyncio.to_thread(shelf.place, body.table, way, document, patients)
    await _send_operation(session, "questions.open", body)
    return await table_of(session, body.table)


def require_whole(counting: Counting) -> None:
    """Check that no count would be withheld.

    Args:
        counting: The result of `check`.

    Raises:
        Refused: `questions.singles_out`, with safer alternatives.
    """
    if withheld := counting.withheld:
        told = [f"question {number}: {cell.told}" for number, cell in withheld]
        smallest = counting.design.smallest
        raise SINGLES_OUT(f"{'. '.join(told)}. Counts of 0 and from {smallest} on are answered")


async def close(session: Session, table: bytes) -> Committed:
    """Close a table to further queries. It cannot be reopened in either mode.

    Args:
        table: The table's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `questions.unknown`, `questions.not_yours`, and as `Session.submit`.
    """
    return await _submit(session, "questions.close", contract.Close(table))


# --- asking and answering ---------------------------------------------------------------------------------------------


async def ask(
    session: Session,
    asked: Sequence[bytes],
    questions: bytes | None = None,
    cost: int = 0,
    *,
    commit_ms: int = COMMIT_MS,
    open_ms: int = OPEN_MS,
    identifier: bytes | None = None,
) -> bytes:
    """Send an inquiry to tables.

    Args:
        asked: The tables' ids.
        questions: The JSON file of questions for noisy tables. Pass None for exact tables, which answer their own
            list.
        cost: The privacy budget that each noisy table spends, in micro-rho.
        commit_ms: How long institutions have to commit to their answers, in milliseconds.
        open_ms: How long they then have to reveal them, in milliseconds.
        identifier: A random 16-byte id for the inquiry. A retry with the same id spends no more budget.

    Returns:
        The inquiry's 16-byte id.

    Raises:
        Refused: `questions.budget_spent` with the remaining budget, or other `questions.*` codes.
    """
    earlier = await session.state(contract.INQUIRIES, identifier) if identifier else None
    if identifier and earlier is not None and earlier.asker == session.identity:
        return identifier
    known = [await table_of(session, one) for one in dict.fromkeys(asked)]
    document = known[0].about.document
    if known[0].about.way == EXACT and questions is not None:
        raise contract.NOT_LISTED(f"table {known[0].id.hex()} answers its own list")
    if known[0].about.way == NOISY:
        document = await _publish_for(session, known, questions, cost)
    now_ms = await session.tip_ms()
    commit_until_ms = now_ms + commit_ms
    body = contract.Ask(
        identifier or new_id(), document, list(asked), cost, commit_until_ms, commit_until_ms + open_ms
    )
    await _submit(session, "questions.ask", body)
    return body.inquiry


async def asked_of(session: Session, inquiry: bytes, table: bytes | None = None) -> Design:
    """Return the questions that an inquiry asks the session's institution.

    Args:
        inquiry: The inquiry's id.
        table: The table's id, if the inquiry includes several of this institution's tables.

    Returns:
        The table's columns with the questions.

    Raises:
        Refused: `questions.unknown` if there are none.
    """
    _, _, asked = await _own(session, inquiry, table)
    return asked


async def commit(
    session: Session, inquiry: bytes, rows: Sequence[Row], shelf: AnswerStore, table: bytes | None = None
) -> Counting | None:
    """Compute this institution's answer to an inquiry and commit to it, checking each patient's current consent.

    Args:
        inquiry: The inquiry's id.
        rows: The patients' data.
        shelf: The institution's store of tables and answers.
        table: The table's id, if the inquiry includes several of this institution's tables.

    Returns:
        The counts, or None if a previously saved answer was committed.

    Raises:
        Refused: `questions.unknown`, `questions.not_yours`, `questions.not_now`, `questions.done_already`, and as
            `Session.submit`.
    """
    place, known, asked = await _own(session, inquiry, table)
    kept, counting = await asyncio.to_thread(shelf.answer, inquiry, known.id), None
    trial = contract.Commit(inquiry, known.id, bytes(32))
    await _dry_run(session, "questions.commit", trial)
    if kept is None:
        way, patients = known.about.way, [one.patient for one in rows]
        earlier, told = await _before(session, shelf, known.id, way, place.document, asked, patients)
        await asyncio.to_thread(shelf.place, known.id, way, known.about.document, patients)
        within = await _consenting(session, rows)
        if way == EXACT:
            counted = await _exact(asked, within, told, earlier)
            used, counted = within, await _with_safe_means(shelf, known.id, asked, within, counted)
        else:
            used = await _within_budget(session, shelf, within)
            counted = await engine.noisy(asked, columns(asked, used), place.cost)
        disclosure = Disclosure("questions", inquiry, place.asker, RESEARCH)
        await research.record_use(session, disclosure, [one.patient for one in used])
        unknown = await asyncio.to_thread(unknown_counts, asked, used)
        counting = Counting(
            asked, counted, len(used), len(rows) - len(within), len(within) - len(used), unknown
        )
        kept = await _save_answer(shelf, inquiry, place, known.id, counted)
    await _commit_to(session, inquiry, kept)
    return counting


async def refuse(session: Session, inquiry: bytes, shelf: AnswerStore, table: bytes | None = None) -> None:
    """Commit to an answer that withholds every count. It uses no patient's data, and needs `reveal` like any other.

    Unlike silence, a refusal does not delay the other institutions and is not recorded as a violation.

    Args:
        inquiry: The inquiry's id.
        shelf: The institution's store of tables and answers.
        table: The table's id, if the inquiry includes several of this institution's tables.

    Raises:
        Refused: as `commit`. The code is `questions.done_already` if the institution has already computed its answer.
    """
    place, known, asked = await _own(session, inquiry, table)
    await _dry_run(session, "questions.commit", contract.Commit(inquiry, known.id, bytes(32)))
    refusal = Counted([Cell(None, results.REFUSED) for _ in asked.cells], [None for _ in asked.questions])
    kept = await _save_answer(shelf, inquiry, place, known.id, refusal)
    if kept.content.encode() != results.written(refusal):
        raise contract.DONE_ALREADY("the answer is already computed: commit to it")
    await _commit_to(session, inquiry, kept)


async def reveal(
    session: Session, inquiry: bytes, shelf: AnswerStore, table: bytes | None = None
) -> Committed:
    """Reveal the answer that this institution committed to.

    Args:
        inquiry: The inquiry's id.
        shelf: The institution's store of tables and answers.
        table: The table's id, if the inquiry includes several of this institution's tables.

    Returns:
        The committed transaction.

    Raises:
        Refused: `questions.not_now` outside the reveal phase, or `questions.not_on_shelf` if the saved answer is
            missing or does not match.
    """
    _, known, _ = await _own(session, inquiry, table)
    kept = await asyncio.to_thread(shelf.answer, inquiry, known.id)
    if kept is None:
        raise SHELF(f"{shelf.folder}")
    body = contract.Reveal(inquiry, known.id, bytes.fromhex(kept.salt), kept.content.encode())
    said = await session.state(contract.SAID, inquiry, known.id)
    if said and said.commitment != contract.commitment_of(inquiry, known.id, body.salt, body.content):
        raise SHELF(f"the answer in {shelf.folder} does not match the institution's commitment")
    return await _submit(session, "questions.reveal", body)


# --- secure aggregation -----------------------------------------------------------------------------------------------


async def open_secure(
    session: Session,
    name: str,
    document: bytes,
    until_ms: int,
    rows: Sequence[Row],
    shelf: AnswerStore,
    *,
    askers: Sequence[bytes] = (),
) -> tuple[bytes, list[Missing]]:
    """Open a table that answers only through secure aggregation, and store its rows in the institution's database.

    Args:
        name: The institution's name for the table, which cannot be reused.
        document: The digest from `publish`.
        until_ms: The end time, in milliseconds since 1970.
        rows: The patients' data. Each aggregation checks their consent when it starts.
        shelf: The institution's store of tables and answers.
        askers: The institutions that may request an aggregation. An empty list allows all.

    Returns:
        The table's id, and the numbers of absent and out-of-range values in each column.

    Raises:
        Refused: `questions.not_active`, `questions.both_ways` or other `questions.*` codes.
    """
    await _require_version_2(session)
    table = contract.table_id(session.identity, name)
    body = version_2.OpenSecure(table, document, list(askers), until_ms)
    await _dry_run(session, "questions.open_secure", body)
    missing = await snapshots.save(
        session, shelf, table, document, await read_document(session, document), rows
    )
    await _send_operation(session, "questions.open_secure", body)
    return table, missing


async def aggregate(
    session: Session,
    asked: Sequence[bytes],
    model: bytes | None = None,
    *,
    within_ms: int = COMMIT_MS,
    identifier: bytes | None = None,
) -> bytes:
    """Request a regression model, or the study's counts, over the secure tables of three or more institutions.

    Args:
        asked: The tables' ids.
        model: The JSON file of a model. Pass None for the counts that the study lists.
        within_ms: How long the institutions have to join and finish, in milliseconds.
        identifier: A random 16-byte id for the aggregation. A retry with the same id has no second effect.

    Returns:
        The aggregation's 16-byte id.

    Raises:
        Refused: `questions.exposes_site`, `questions.bad_model`, `questions.not_active` or other `questions.*` codes.
    """
    await _require_version_2(session)
    earlier = await session.state(version_2.AGGREGATIONS, identifier) if identifier else None
    if identifier and earlier is not None and earlier.asker == session.identity:
        return identifier
    if not 0 < len(asked) <= contract.TABLES_MAX:
        raise version_2.EXPOSES_SITE(f"name {version_2.SITES_MIN} to {contract.TABLES_MAX} tables")
    first = await reports.secure_table(session, asked[0])
    until_ms = await session.tip_ms() + within_ms
    body = version_2.Aggregate(identifier or new_id(), first.about.document, list(asked), until_ms)
    await _dry_run(session, "questions.aggregate", body)
    await asyncio.to_thread(reports.analysis_of, first.design, model)
    if model is not None:
        document = await _publish_document(session, model)
        body = version_2.Aggregate(body.aggregation, document, body.tables, until_ms)
    await _submit(session, "questions.aggregate", body)
    return body.aggregation


async def join(session: Session, identifier: bytes, shelf: AnswerStore) -> None:
    """Approve an aggregation for this institution's table. It starts when all have joined. This is idempotent.

    Args:
        identifier: The aggregation's id.
        shelf: The institution's store of tables and answers.

    Raises:
        Refused: `questions.not_on_shelf` if the store lacks the table, `questions.no_result` if the institution has
            stopped the aggregation because it conflicts with an earlier one, or other `questions.*` codes.
    """
    report = await reports.aggregation(session, identifier)
    own = site.own_participant(session, report.about)
    if own.key is None:
        await _dry_run(session, "questions.join", version_2.Join(identifier, boxes.new_box_key().public))
        dissolved = await snapshots.dissolved_partners(session, shelf, own.table, report.about)
        try:
            await shelf.aggregations(
                lambda tables: snapshots.check_earlier(tables, own.table, report.about, dissolved)
            )
        except StopAggregation as stop:
            await _submit(
                session, "questions.decline", version_2.Decline(identifier, stop.reason, stop.about)
            )
            raise NO_RESULT(reports.REASONS[stop.reason]) from None
        key = await site.create_key(shelf, identifier, own.table)
        await _send_operation(session, "questions.join", version_2.Join(identifier, key))


async def contribute(
    session: Session, identifier: bytes, shelf: AnswerStore, wait_s: float = 0.0
) -> AggregationReport:
    """Compute and send this institution's part of each round. A later call resumes where this one stopped.

    The first round checks each patient's consent and fixes the rows. If the model does not converge or would expose
    a patient, the institution stops the aggregation with the reason.

    Args:
        identifier: The id of an aggregation that the institution has joined.
        shelf: The institution's store of tables and answers.
        wait_s: How long to keep waiting for the other institutions, in seconds.

    Returns:
        The aggregation when it has ended or the time is over.

    Raises:
        Refused: `questions.not_on_shelf` if the institution has not joined with this store, and as `Session.submit`.
    """
    send, stop = (
        partial(_submit, session, "questions.contribute"),
        partial(_submit, session, "questions.decline"),
    )
    await site.Site(session, shelf, identifier, send, stop).run(wait_s)
    return await reports.aggregation(session, identifier)


async def decline(session: Session, identifier: bytes) -> Committed:
    """Stop an aggregation, as one of its institutions or as its requester.

    Args:
        identifier: The aggregation's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `questions.unknown`, `questions.not_yours`, or `questions.not_now` if it has ended.
    """
    await _require_version_2(session)
    return await _submit(session, "questions.decline", version_2.Decline(identifier, "declined", []))


async def _require_version_2(session: Session) -> None:
    if await contract_version(session, version_2.CONTRACT.name) < version_2.CONTRACT.version:
        raise NOT_ACTIVE()


# --- extracts ---------------------------------------------------------------------------------------------------------


async def consenting_rows(session: Session, rows: Sequence[Row]) -> list[Row]:
    """Return the rows of the patients who currently consent to research, for the institution's own program.

    The use appears in each of these patients' accounting.

    Args:
        rows: The patients' data.

    Returns:
        The remaining rows.
    """
    out = await research.kept_out(session, [one.patient for one in rows])
    return [one for one in rows if one.patient not in out]


async def extract(session: Session, promised: Design, rows: Sequence[Row]) -> list[Row]:
    """Return the rows of patients who currently consent to research, if they are still k-anonymous.

    The use appears in each of these patients' accounting.

    Args:
        promised: The design with the anonymity requirement.
        rows: The patients' data.

    Returns:
        The remaining rows.

    Raises:
        Refused: `questions.not_anonymous`, with what would be acceptable.
    """
    if not promised.alike:
        raise BAD_QUESTIONS(
            'the file has no anonymity requirement: add, for example, "anonymous": {"k": 5, "by": ["sex", '
            '"age"]}'
        )
    within = await _consenting(session, rows)
    require_alike(await engine.alike(promised, columns(promised, within)), promised.k)
    own_use = Disclosure("questions", new_id(), session.identity, RESEARCH)
    await research.record_use(session, own_use, [one.patient for one in within])
    return within


def require_alike(found: Alike, k: int) -> None:
    """Check that every group has at least `k` patients.

    Args:
        found: The result of `engine.alike`.
        k: The smallest permitted group size.

    Raises:
        Refused: `questions.not_anonymous`.
    """
    if found.few:
        raise NOT_ANONYMOUS(
            f"{found.few} of {found.rows} persons are in groups of less than {k}, the smallest of {found.k}: "
            f"{found.k} could be promised, or {found.rows - found.few} persons used"
        )


# --- internal ---------------------------------------------------------------------------------------------------------


async def _own(
    session: Session, inquiry: bytes, table: bytes | None
) -> tuple[contract.Inquiry, Table, Design]:
    """Return an inquiry, the session's table in it, and the questions for that table."""
    known = await session.state(contract.INQUIRIES, inquiry)
    if known is None:
        raise contract.UNKNOWN(f"inquiry {inquiry.hex()}")
    for one in known.tables:
        if table in (None, one):
            found = await table_of(session, one)
            if found.about.owner == session.identity:
                (asked,) = await read_questions(session, known, [found])
                return known, found, asked
    raise contract.UNKNOWN(
        f"inquiry {inquiry.hex()} asks no {'such table' if table else 'table'} of this institution"
    )


async def _save_answer(
    shelf: AnswerStore, inquiry: bytes, about: contract.Inquiry, table: bytes, counted: Counted
) -> Answer:
    content, salt = results.written(counted), secrets.token_bytes(SALT_BYTES)
    counts = [one.count for one in counted.cells] if about.way == EXACT else []
    answer = Answer(table.hex(), about.document.hex(), salt.hex(), content.decode(), counts)
    return await asyncio.to_thread(shelf.keep_first, inquiry, answer)


async def _commit_to(session: Session, inquiry: bytes, answer: Answer) -> None:
    table = bytes.fromhex(answer.table)
    commitment = contract.commitment_of(inquiry, table, bytes.fromhex(answer.salt), answer.content.encode())
    await _send_operation(session, "questions.commit", contract.Commit(inquiry, table, bytes(commitment)))


async def _before(
    session: Session,
    shelf: AnswerStore,
    table: bytes,
    way: Way,
    document: bytes,
    asked: Design,
    patients: Sequence[bytes],
) -> tuple[list[Design], list[list[int | None]]]:
    """Return the question lists of overlapping tables and all earlier answers, as `engine.exact` takes them."""
    lists = await asyncio.to_thread(shelf.beside, table, way, patients)
    earlier = [await read_document(session, one) for one in lists]
    told: list[list[int | None]] = []
    behind = 0
    for listed, has in reversed([*zip(lists, earlier, strict=True), (document, asked)]):
        answers = await asyncio.to_thread(shelf.told, listed, table, patients)
        told += [[*counts, *[None] * behind] for counts in answers]
        behind += len(has.cells)
    return earlier, told


async def _publish_for(session: Session, known: Sequence[Table], questions: bytes | None, cost: int) -> bytes:
    """Publish questions after checking that every table can interpret them and has enough budget."""
    counted: list[set[str]] = []
    for one in known:
        if questions is None or not (asked := design.read(questions, one.design)).questions:
            raise BAD_QUESTIONS("these tables have no list: provide the questions")
        counted = counted or results.groups(asked)
        if results.groups(asked) != counted:
            raise BAD_QUESTIONS(
                f"tables {known[0].id.hex()} and {one.id.hex()} describe their columns differently, so their "
                "counts cannot be added up: query them separately"
            )
        if one.about.way == NOISY and not 0 < cost <= one.about.left:
            raise contract.BUDGET_SPENT(
                f"{one.about.left} left of table {one.id.hex()}, for an answer that costs {cost}"
            )
    return await publish(session, questions or b"", known[0].design)


async def _consenting(session: Session, rows: Sequence[Row]) -> list[Row]:
    out = await research.exclusions(session, [one.patient for one in rows])
    return [one for one in rows if one.patient not in out]


async def _exact(
    asked: Design, rows: Sequence[Row], told: Sequence[Sequence[int | None]], earlier: Sequence[Design]
) -> Counted:
    """Answer exactly. The audit counts the earlier questions again, so their terms must be matched too."""
    design.require_exact_answers(asked)
    values = await asyncio.to_thread(columns, design.with_earlier_questions(asked, earlier), rows)
    return await engine.exact(asked, values, told, earlier)


async def _with_safe_means(
    shelf: AnswerStore, table: bytes, asked: Design, rows: Sequence[Row], counted: Counted
) -> Counted:
    """Withhold the means that an earlier answer makes revealing, and save the values behind the others."""
    if any(one is not None for one in counted.sums):
        earlier = await asyncio.to_thread(shelf.used_values, [one.patient for one in rows])
        counted = await without_revealing_means(asked, rows, counted, earlier)
    if any(one is not None for one in counted.sums):
        names = [one.name for one in asked.columns]
        values = {one.patient: dict(zip(names, one.values, strict=True)) for one in rows}
        await asyncio.to_thread(shelf.keep_values, table, values)
    return counted


async def _within_budget(session: Session, shelf: AnswerStore, rows: Sequence[Row]) -> list[Row]:
    """Return the patients for whom all their tables together have spent no more than the network allows a person.

    The ledger has already charged the inquiry. Raises Refused `questions.budget_spent` if no patient remains.
    """
    ceiling = (await research.rules(session)).person_budget
    tables_of = await asyncio.to_thread(shelf.memberships, [one.patient for one in rows])
    ids = sorted({table for found in tables_of.values() for table in found})
    states = zip(ids, await session.states(contract.TABLES, ids), strict=True)
    spent = {table: 0 if state is None else state.budget - state.left for table, state in states}
    within = [one for one in rows if sum(spent[table] for table in tables_of[one.patient]) <= ceiling]
    if rows and not within:
        raise contract.BUDGET_SPENT(
            f"each patient's tables have spent more than the {ceiling} that the network allows"
        )
    return within


async def _send_operation(session: Session, name: str, body: codec.Wire) -> Committed:
    return await session.act(name, body, certified=True)


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    await _dry_run(session, name, body)
    return await _send_operation(session, name, body)


async def _dry_run(session: Session, name: str, body: codec.Wire) -> None:
    """Dry-run an operation against the current state."""
    operations = [registry.operation(name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
