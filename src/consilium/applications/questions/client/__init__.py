"""Client functions for federated queries, including consent checks, disclosure control and noise.

    digest = await client.publish(university, raw)                                # columns and questions
    table = await client.open(hospital, "Asthma", digest, until_ms, rows, shelf)  # checks the whole list
    inquiry = await client.ask(university, [table.id, …])
    await client.commit(hospital, inquiry, rows, shelf)                            # checks each patient's consent
    await client.reveal(hospital, inquiry, shelf)                                  # after all have committed
    (answer, *_) = (await queries.inquiry(university, inquiry)).told

Secure aggregation adds up three or more institutions' counts, or fits a regression model, and hides each one's part:

    table, _ = await client.open_secure(hospital, "Heart", digest, until_ms, rows, shelf)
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
from consilium.applications.questions.client.publishing import publish_json
from consilium.applications.questions.client.queries import (
    Table,
    inquiries as inquiries,
    read_questions,
    table as table_of,
    tables as tables,
)
from consilium.applications.questions.client.risk import (
    calibrate as calibrate,
    publish_risk_model as publish_risk_model,
    risk_model as risk_model,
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
from consilium.applications.questions.model import design, design_checks
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.matching import report_sensitive_terms, unknown_counts
from consilium.applications.questions.model.rows import Row, columns
from consilium.applications.questions.model.secure import formula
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
from consilium.contracts.api import DAY_MS
from consilium.formats import terminology, text_files
from consilium.ledger.api import codec

DOCUMENT: Final = "questions.asked"
"""The document name under which an institution publishes all its questions."""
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
        question_numbers = [
            number for number, question in enumerate(self.design.questions, 1) for _ in question.cells
        ]
        pairs = zip(question_numbers, self.counted.cells, strict=True)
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
    await asyncio.to_thread(lambda: report_sensitive_terms(design_checks.read_file(content, about)))
    return await _publish_document(session, content)


async def _publish_document(session: Session, content: bytes) -> bytes:
    content = text_files.decode(content).encode()  # publish UTF-8 whatever the source encoding
    return await publish_json(session, DOCUMENT, content)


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
    """Compute a table's exact counts locally, without publishing them.

    Patients without research consent are excluded, and counts that could identify a patient are withheld.

    Args:
        asked: The table's columns and questions.
        rows: The patients' data.
        told: The counts of earlier answers, as for `engine.exact`.
        earlier: The question lists of overlapping tables.

    Returns:
        The counts, with the numbers of patients counted and excluded.
    """
    consented_rows = await _consenting(session, rows)
    counts = await _count_exactly(asked, consented_rows, told, earlier)
    unknown_per_cell = await asyncio.to_thread(unknown_counts, asked, consented_rows)
    return Counting(
        asked, counts, len(consented_rows), len(rows) - len(consented_rows), unknown=unknown_per_cell
    )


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
    mode: Way = NOISY if budget else EXACT
    body = contract.Open(
        contract.table_id(session.identity, name), document, mode, budget, list(askers), until_ms
    )
    await _dry_run(session, "questions.open", body)
    study_design = await read_document(session, document)
    if mode == EXACT and not study_design.questions:
        raise BAD_QUESTIONS(
            "a table without a budget answers a list of questions, and this document has none"
        )
    patients = [row.patient for row in rows]
    if mode == EXACT:
        design.require_exact_answers(study_design)
    earlier_designs, earlier_counts = await _earlier_answers(
        session, shelf, body.table, mode, document, study_design, patients
    )
    if mode == EXACT and not leave_out:
        require_whole(await check(session, study_design, rows, earlier_counts, earlier_designs))
    design.with_earlier_questions(study_design, earlier_designs)
    await asyncio.to_thread(shelf.save_table, body.table, mode, document, patients)
    await _send_operation(session, "questions.open", body)
    return await table_of(session, body.table)


def require_whole(counting: Counting) -> None:
    """Check that no count would be withheld.

    Args:
        counting: The result of `check`.

    Raises:
        Refused: `questions.singles_out`, with safer alternatives.
    """
    if withheld_cells := counting.withheld:
        reasons = [f"question {number}: {cell.told}" for number, cell in withheld_cells]
        smallest_count = counting.design.smallest
        raise SINGLES_OUT(f"{'. '.join(reasons)}. Counts of 0 and from {smallest_count} on are answered")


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
    existing_inquiry = await session.state(contract.INQUIRIES, identifier) if identifier else None
    if identifier and existing_inquiry is not None and existing_inquiry.asker == session.identity:
        return identifier
    query_tables = [await table_of(session, table_id) for table_id in dict.fromkeys(asked)]
    document_digest = query_tables[0].about.document
    if query_tables[0].about.way == EXACT and questions is not None:
        raise contract.NOT_LISTED(f"table {query_tables[0].id.hex()} answers its own list")
    if query_tables[0].about.way == NOISY:
        document_digest = await _publish_for(session, query_tables, questions, cost)
    now_ms = await session.tip_ms()
    commit_until_ms = now_ms + commit_ms
    body = contract.Ask(
        identifier or new_id(), document_digest, list(asked), cost, commit_until_ms, commit_until_ms + open_ms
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
    _, _, study_design = await _load_own_part(session, inquiry, table)
    return study_design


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
    inquiry_state, own_table, study_design = await _load_own_part(session, inquiry, table)
    saved_answer, count_result = await asyncio.to_thread(shelf.answer, inquiry, own_table.id), None
    trial_commit = contract.Commit(inquiry, own_table.id, bytes(32))
    await _dry_run(session, "questions.commit", trial_commit)
    if saved_answer is None:
        mode, patients = own_table.about.way, [row.patient for row in rows]
        earlier_designs, earlier_counts = await _earlier_answers(
            session, shelf, own_table.id, mode, inquiry_state.document, study_design, patients
        )
        await asyncio.to_thread(shelf.save_table, own_table.id, mode, own_table.about.document, patients)
        consented_rows = await _consenting(session, rows)
        if mode == EXACT:
            counts = await _count_exactly(study_design, consented_rows, earlier_counts, earlier_designs)
            used_rows, counts = (
                consented_rows,
                await _with_safe_means(shelf, own_table.id, study_design, consented_rows, counts),
            )
        else:
            used_rows = await _within_budget(session, shelf, consented_rows)
            counts = await engine.noisy(study_design, columns(study_design, used_rows), inquiry_state.cost)
        disclosure = Disclosure("questions", inquiry, inquiry_state.asker, RESEARCH)
        await research.record_use(session, disclosure, [row.patient for row in used_rows])
        unknown_per_cell = await asyncio.to_thread(unknown_counts, study_design, used_rows)
        count_result = Counting(
            study_design,
            counts,
            len(used_rows),
            len(rows) - len(consented_rows),
            len(consented_rows) - len(used_rows),
            unknown_per_cell,
        )
        saved_answer = await _save_answer(shelf, inquiry, inquiry_state, own_table.id, counts)
    await _commit_to(session, inquiry, saved_answer)
    return count_result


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
    inquiry_state, own_table, study_design = await _load_own_part(session, inquiry, table)
    await _dry_run(session, "questions.commit", contract.Commit(inquiry, own_table.id, bytes(32)))
    withheld_counts = Counted(
        [Cell(None, results.REFUSED) for _ in study_design.cells], [None for _ in study_design.questions]
    )
    saved_answer = await _save_answer(shelf, inquiry, inquiry_state, own_table.id, withheld_counts)
    if saved_answer.content.encode() != results.encode_answer(withheld_counts):
        raise contract.DONE_ALREADY("the answer is already computed: commit to it")
    await _commit_to(session, inquiry, saved_answer)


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
    _, own_table, _ = await _load_own_part(session, inquiry, table)
    saved_answer = await asyncio.to_thread(shelf.answer, inquiry, own_table.id)
    if saved_answer is None:
        raise SHELF(f"{shelf.folder}")
    body = contract.Reveal(
        inquiry, own_table.id, bytes.fromhex(saved_answer.salt), saved_answer.content.encode()
    )
    commitment_entry = await session.state(contract.SAID, inquiry, own_table.id)
    if commitment_entry and commitment_entry.commitment != contract.commitment_of(
        inquiry, own_table.id, body.salt, body.content
    ):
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
    table_id = contract.table_id(session.identity, name)
    body = version_2.OpenSecure(table_id, document, list(askers), until_ms)
    await _dry_run(session, "questions.open_secure", body)
    missing_values = await snapshots.save(
        session, shelf, table_id, document, await read_document(session, document), rows
    )
    await _send_operation(session, "questions.open_secure", body)
    return table_id, missing_values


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
    existing_aggregation = await session.state(version_2.AGGREGATIONS, identifier) if identifier else None
    if identifier and existing_aggregation is not None and existing_aggregation.asker == session.identity:
        return identifier
    if not 0 < len(asked) <= contract.TABLES_MAX:
        raise version_2.EXPOSES_SITE(f"name {version_2.SITES_MIN} to {contract.TABLES_MAX} tables")
    first_table = await reports.secure_table(session, asked[0])
    until_ms = await session.tip_ms() + within_ms
    body = version_2.Aggregate(identifier or new_id(), first_table.about.document, list(asked), until_ms)
    await _dry_run(session, "questions.aggregate", body)
    await asyncio.to_thread(reports.analysis_of, first_table.design, model)
    if model is not None:
        formula.read_file(model, first_table.design)
        document_digest = await _publish_document(session, model)
        body = version_2.Aggregate(body.aggregation, document_digest, body.tables, until_ms)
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
    own_participant = site.own_participant(session, report.about)
    if own_participant.key is None:
        await _dry_run(session, "questions.join", version_2.Join(identifier, boxes.new_box_key().public))
        dissolved_partners = await snapshots.dissolved_partners(
            session, shelf, own_participant.table, report.about
        )
        try:
            await shelf.aggregations(
                lambda tables: snapshots.check_earlier(
                    tables, own_participant.table, report.about, dissolved_partners
                )
            )
        except StopAggregation as stop:
            await _submit(
                session, "questions.decline", version_2.Decline(identifier, stop.reason, stop.positions)
            )
            raise NO_RESULT(reports.REASONS[stop.reason]) from None
        key = await site.create_key(shelf, identifier, own_participant.table)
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
    excluded_patients = await research.kept_out(session, [row.patient for row in rows])
    return [row for row in rows if row.patient not in excluded_patients]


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
    consented_rows = await _consenting(session, rows)
    require_alike(await engine.alike(promised, columns(promised, consented_rows)), promised.k)
    own_use = Disclosure("questions", new_id(), session.identity, RESEARCH)
    await research.record_use(session, own_use, [row.patient for row in consented_rows])
    return consented_rows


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


async def _load_own_part(
    session: Session, inquiry_id: bytes, requested_table_id: bytes | None
) -> tuple[contract.Inquiry, Table, Design]:
    """Return an inquiry's ledger state, the table of the session's institution that it queries, and the questions for
    that table.
    """
    inquiry_state = await session.state(contract.INQUIRIES, inquiry_id)
    if inquiry_state is None:
        raise contract.UNKNOWN(f"inquiry {inquiry_id.hex()}")
    for table_id in inquiry_state.tables:
        if requested_table_id in (None, table_id):
            candidate_table = await table_of(session, table_id)
            if candidate_table.about.owner == session.identity:
                (study_design,) = await read_questions(session, inquiry_state, [candidate_table])
                return inquiry_state, candidate_table, study_design
    raise contract.UNKNOWN(
        f"inquiry {inquiry_id.hex()} asks no {'such table' if requested_table_id else 'table'} of this institution"
    )


async def _save_answer(
    answer_store: AnswerStore,
    inquiry_id: bytes,
    inquiry_state: contract.Inquiry,
    table_id: bytes,
    cell_counts: Counted,
) -> Answer:
    content, salt = results.encode_answer(cell_counts), secrets.token_bytes(SALT_BYTES)
    counts = [cell.count for cell in cell_counts.cells] if inquiry_state.way == EXACT else []
    answer = Answer(table_id.hex(), inquiry_state.document.hex(), salt.hex(), content.decode(), counts)
    return await asyncio.to_thread(answer_store.save_answer_once, inquiry_id, answer)


async def _commit_to(session: Session, inquiry_id: bytes, answer: Answer) -> None:
    table_id = bytes.fromhex(answer.table)
    commitment = contract.commitment_of(
        inquiry_id, table_id, bytes.fromhex(answer.salt), answer.content.encode()
    )
    await _send_operation(
        session, "questions.commit", contract.Commit(inquiry_id, table_id, bytes(commitment))
    )


async def _earlier_answers(
    session: Session,
    answer_store: AnswerStore,
    table_id: bytes,
    mode: Way,
    document_digest: bytes,
    study_design: Design,
    patients: Sequence[bytes],
) -> tuple[list[Design], list[list[int | None]]]:
    """Return the question lists of the tables that share patients with this one, and all counts released earlier. The
    disclosure audit in `engine.exact` needs both.
    """
    earlier_documents = await asyncio.to_thread(answer_store.check_overlap, table_id, mode, patients)
    earlier_designs = [await read_document(session, digest) for digest in earlier_documents]
    earlier_counts: list[list[int | None]] = []
    later_cell_count = 0
    for list_document, list_design in reversed(
        [*zip(earlier_documents, earlier_designs, strict=True), (document_digest, study_design)]
    ):
        answers = await asyncio.to_thread(answer_store.earlier_counts, list_document, table_id, patients)
        earlier_counts += [[*counts, *[None] * later_cell_count] for counts in answers]
        later_cell_count += len(list_design.cells)
    return earlier_designs, earlier_counts


async def _publish_for(
    session: Session, query_tables: Sequence[Table], questions_json: bytes | None, cost: int
) -> bytes:
    """Publish questions after checking that every table can interpret them and has enough budget."""
    group_labels: list[set[str]] = []
    for table in query_tables:
        if (
            questions_json is None
            or not (study_design := design.read(questions_json, table.design)).questions
        ):
            raise BAD_QUESTIONS(
                "these tables have no published list of questions, so you must provide the questions"
            )
        group_labels = group_labels or results.groups(study_design)
        if results.groups(study_design) != group_labels:
            raise BAD_QUESTIONS(
                f"tables {query_tables[0].id.hex()} and {table.id.hex()} describe their columns differently, so their "
                "counts cannot be added up: query them separately"
            )
        if table.about.way == NOISY and not 0 < cost <= table.about.left:
            raise contract.BUDGET_SPENT(
                f"{table.about.left} left of table {table.id.hex()}, for an answer that costs {cost}"
            )
    return await publish(session, questions_json or b"", query_tables[0].design)


async def _consenting(session: Session, rows: Sequence[Row]) -> list[Row]:
    excluded_patients = await research.exclusions(session, [row.patient for row in rows])
    return [row for row in rows if row.patient not in excluded_patients]


async def _count_exactly(
    study_design: Design,
    rows: Sequence[Row],
    earlier_counts: Sequence[Sequence[int | None]],
    earlier_designs: Sequence[Design],
) -> Counted:
    """Compute exact counts. The disclosure audit counts the earlier questions again, so their columns are prepared
    too.
    """
    design.require_exact_answers(study_design)
    column_values = await asyncio.to_thread(
        columns, design.with_earlier_questions(study_design, earlier_designs), rows
    )
    return await engine.exact(study_design, column_values, earlier_counts, earlier_designs)


async def _with_safe_means(
    answer_store: AnswerStore, table_id: bytes, study_design: Design, rows: Sequence[Row], counts: Counted
) -> Counted:
    """Withhold each mean that would reveal individual values when compared with an earlier answer.

    The values behind the remaining means are saved for later comparisons.
    """
    if any(cell_sum is not None for cell_sum in counts.sums):
        earlier_values = await asyncio.to_thread(answer_store.used_values, [row.patient for row in rows])
        counts = await without_revealing_means(study_design, rows, counts, earlier_values)
    if any(cell_sum is not None for cell_sum in counts.sums):
        column_names = [column.name for column in study_design.columns]
        values_by_patient = {row.patient: dict(zip(column_names, row.values, strict=True)) for row in rows}
        await asyncio.to_thread(answer_store.save_used_values, table_id, values_by_patient)
    return counts


async def _within_budget(session: Session, answer_store: AnswerStore, rows: Sequence[Row]) -> list[Row]:
    """Return the rows of the patients whose tables, taken together, have not exceeded the network's privacy budget for
    one person.

    The ledger has already charged the inquiry. Raises Refused `questions.budget_spent` if no patient remains.
    """
    person_budget = (await research.rules(session)).person_budget
    tables_by_patient = await asyncio.to_thread(answer_store.memberships, [row.patient for row in rows])
    table_ids = sorted(
        {table_id for patient_tables in tables_by_patient.values() for table_id in patient_tables}
    )
    states = zip(table_ids, await session.states(contract.TABLES, table_ids), strict=True)
    spent_by_table = {
        table_id: 0 if state is None else state.budget - state.left for table_id, state in states
    }
    rows_within_budget = [
        row
        for row in rows
        if sum(spent_by_table[table_id] for table_id in tables_by_patient[row.patient]) <= person_budget
    ]
    if rows and not rows_within_budget:
        raise contract.BUDGET_SPENT(
            f"each patient's tables have spent more than the {person_budget} that the network allows"
        )
    return rows_within_budget


async def _send_operation(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    return await session.act(operation_name, body, certified=True)


async def _submit(session: Session, operation_name: str, body: codec.Wire) -> Committed:
    await _dry_run(session, operation_name, body)
    return await _send_operation(session, operation_name, body)


async def _dry_run(session: Session, operation_name: str, body: codec.Wire) -> None:
    """Dry-run an operation against the current state."""
    operations = [registry.operation(operation_name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
