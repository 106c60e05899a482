"""Questions instead of data: a function for each operation, and what goes with it: who consents, counting, noise.

    listed = await client.publish(university, raw)                                       # columns, and questions
    table = await client.open(hospital, "Asthma", listed, until_ms, rows, shelf)         # exact: checked as a whole
    asked = await client.ask(university, [table.id, …])                                  # all at once
    await client.commit(hospital, asked, rows, shelf)                                    # who withdrew is not in it
    await client.reveal(hospital, asked, shelf)                                          # once all have committed
    (told, *_) = (await looking.inquiry(university, asked)).told

What the ledger would refuse is found before anything is sent: a refused transaction stands in the chain for good.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from consilium.applications.questions import contract
from consilium.applications.questions.contract import EXACT, NOISY, Way
from consilium.applications.questions.errors import BAD_QUESTIONS, NOT_ANONYMOUS, SHELF, SINGLES_OUT
from consilium.applications.questions.model import design
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.rows import Row, columns
from consilium.applications.questions.operations import engine, results
from consilium.applications.questions.operations.counting_process import Alike, Cell, Counted
from consilium.applications.questions.operations.queries import (
    Table,
    inquiries as inquiries,
    read_questions,
    table as table_of,
    tables as tables,
)
from consilium.applications.questions.store import Answer, Shelf
from consilium.client import (
    RESEARCH as RESEARCH,
    CertifiedState,
    Committed,
    Session,
    kept_out,
    new_id,
    published_documents as documents,
    registry,
    rehearse,
)
from consilium.contracts.api import DAY_MS, MediaType, documents as published
from consilium.formats import text_files
from consilium.ledger.api import codec

DOCUMENT: Final = "questions.asked"
"""All questions that an institution publishes stand under this name."""
JSON: Final[MediaType] = "application/json"
COMMIT_MS: Final = 7 * DAY_MS
OPEN_MS: Final = 7 * DAY_MS
"""So long institutions have, one after the other, if who asks says nothing."""
SALT_BYTES: Final = 32

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


@dataclass(frozen=True, slots=True)
class Counting:
    """What an institution is about to answer, and how many persons are in it. `left_out` do not permit research, or no
    more."""

    design: Design
    counted: Counted
    persons: int
    left_out: int

    @property
    def withheld(self) -> list[tuple[int, Cell]]:
        """The counts that do not leave, with the numbers of their questions."""
        numbers = [number for number, one in enumerate(self.design.questions, 1) for _ in one.cells]
        pairs = zip(numbers, self.counted.cells, strict=True)
        return [(number, cell) for number, cell in pairs if cell.count is None]


# --- what may be asked ------------------------------------------------------------------------------------------------


async def publish(session: Session, content: bytes, about: Design | None = None) -> bytes:
    """Publish what tables have and are asked, or questions `about` a table. Returns the document's digest (32 bytes);
    where the newest says the same, that one serves again. Raises Refused `questions.bad_questions`."""
    design.read(content, about)
    content = text_files.decode(content).encode()  # everybody reads it, whatever its author's editor saves
    found = await documents.find(session.rpc, session.identity, DOCUMENT)
    version = found[0].about.version if found else 0
    if found and found[0].about.withdrawn_ms is None:
        same = published.document_digest(session.identity, DOCUMENT, version, JSON, content)
        if found[0].digest == same:
            return same
    digest, done = await documents.publish(session, content, DOCUMENT, version + 1, JSON)
    await session.rpc.wait(done.id, certified=True)  # what follows names it
    return digest


async def read_document(session: Session, document: bytes) -> Design:
    """What was published. Raises Refused `documents.*`, `questions.bad_questions`."""
    _, content = await documents.fetch(session.rpc, document)
    return design.read(content)


async def check(
    session: Session,
    asked: Design,
    rows: Sequence[Row],
    told: Sequence[Sequence[int | None]] = (),
    earlier: Sequence[Design] = (),
) -> Counting:
    """Count exactly, as an exact table would answer now: without who has not permitted research, and without what would
    single somebody out. Nothing leaves. `told` and `earlier` are as for `engine.exact`."""
    out = await kept_out(session, [one.patient for one in rows])
    within = [one for one in rows if one.patient not in out]
    return Counting(
        asked, await engine.exact(asked, columns(asked, within), told, earlier), len(within), len(out)
    )


async def open(
    session: Session,
    name: str,
    document: bytes,
    until_ms: int,
    rows: Sequence[Row],
    shelf: Shelf,
    *,
    budget: int = 0,
    askers: Sequence[bytes] = (),
    leave_out: bool = False,
) -> Table:
    """Open a table of these patients' data: with a budget (in micro-rho) it answers any question with noise, else the
    questions of its document exactly. `name` is the institution's own, and serves once.

    An exact list is tried as a whole first. Raises Refused `questions.singles_out` where a count of it could not leave,
    unless such counts are to be left out; `questions.both_ways`, `questions.other_list`, `questions.*`.
    """
    way: Way = NOISY if budget else EXACT
    body = contract.Open(
        contract.table_id(session.identity, name), document, way, budget, list(askers), until_ms
    )
    await _rehearse(session, "questions.open", body)
    has = await read_document(session, document)
    if way == EXACT and not has.questions:
        raise BAD_QUESTIONS(
            "a table without a budget answers a list of questions, and this document has none"
        )
    patients = [one.patient for one in rows]
    earlier, told = await _before(session, shelf, body.table, way, document, has, patients)
    if way == EXACT and not leave_out:
        require_whole(await check(session, has, rows, told, earlier))
    design.after(has, earlier)
    shelf.place(body.table, way, document, patients)
    await _hand_in(session, "questions.open", body)
    return await table_of(session, body.table)


def require_whole(counting: Counting) -> None:
    """That every count may leave. Raises Refused `questions.singles_out`, with what would be accepted."""
    if withheld := counting.withheld:
        told = [f"question {number}: {cell.told}" for number, cell in withheld]
        smallest = counting.design.smallest
        raise SINGLES_OUT(f"{'. '.join(told)}. Counts of 0 and from {smallest} on are answered")


async def close(session: Session, table: bytes) -> Committed:
    """Let nobody ask a table any more. It cannot be opened again, in neither way."""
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
) -> bytes:
    """Ask tables: exact ones their own list, others any `questions`, for so many micro-rho of each one's budget. They
    have `commit_ms` to commit to their answers, and then `open_ms` to open them. Returns the inquiry's id (16 bytes).

    Raises Refused `questions.budget_spent` with what is left, `questions.*`.
    """
    known = [await table_of(session, one) for one in dict.fromkeys(asked)]
    document = known[0].about.document
    if known[0].about.way == EXACT and questions is not None:
        raise contract.NOT_LISTED(f"table {known[0].id.hex()} answers its own list")
    if known[0].about.way == NOISY:
        document = await _publish_for(session, known, questions, cost)
    now_ms = await session.tip_ms()
    commit_until_ms = now_ms + commit_ms
    body = contract.Ask(new_id(), document, list(asked), cost, commit_until_ms, commit_until_ms + open_ms)
    await _submit(session, "questions.ask", body)
    return body.inquiry


async def asked_of(session: Session, inquiry: bytes, table: bytes | None = None) -> Design:
    """What an inquiry asks the session's institution. Raises as `commit`."""
    _, _, asked = await _own(session, inquiry, table)
    return asked


async def commit(
    session: Session, inquiry: bytes, rows: Sequence[Row], shelf: Shelf, table: bytes | None = None
) -> Counting | None:
    """Count for an inquiry, and commit to the answer, as the institution of one of its tables. The ledger is asked for
    each patient whether they may be counted, now. Returns what was counted; None where an answer was on the shelf
    already, and is committed to now.

    `table` is needed where several of the asked ones are the session's institution's.
    """
    place, known, asked = await _own(session, inquiry, table)
    kept, counting = shelf.answer(inquiry, known.id), None
    trial = contract.Commit(inquiry, known.id, bytes(32))
    await _rehearse(session, "questions.commit", trial)
    if kept is None:
        way, patients = known.about.way, [one.patient for one in rows]
        earlier, told = await _before(session, shelf, known.id, way, place.document, asked, patients)
        if way == EXACT:
            counting = await check(session, asked, rows, told, earlier)
        else:
            counting = await _with_noise(session, asked, rows, place.cost)
        content, salt = results.written(counting.counted), secrets.token_bytes(SALT_BYTES)
        counts = [one.count for one in counting.counted.cells] if known.about.way == EXACT else []
        kept = Answer(known.id.hex(), place.document.hex(), salt.hex(), content.decode(), counts)
        shelf.place(known.id, way, known.about.document, patients)
        shelf.keep(inquiry, kept)
    said = contract.commitment_of(inquiry, known.id, bytes.fromhex(kept.salt), kept.content.encode())
    await _hand_in(session, "questions.commit", contract.Commit(inquiry, known.id, bytes(said)))
    return counting


async def reveal(session: Session, inquiry: bytes, shelf: Shelf, table: bytes | None = None) -> Committed:
    """Open the answer that the institution committed to, once the others have too. Raises Refused `questions.not_now`
    before that, `questions.not_on_shelf` where the answer is not there, or another."""
    _, known, _ = await _own(session, inquiry, table)
    kept = shelf.answer(inquiry, known.id)
    if kept is None:
        raise SHELF(f"{shelf.folder}")
    body = contract.Reveal(inquiry, known.id, bytes.fromhex(kept.salt), kept.content.encode())
    said = await session.state(contract.SAID, inquiry, known.id)
    if said and said.commitment != contract.commitment_of(inquiry, known.id, body.salt, body.content):
        raise SHELF(f"{shelf.folder} has another answer than the institution committed to")
    return await _submit(session, "questions.reveal", body)


# --- extracts ---------------------------------------------------------------------------------------------------------


async def extract(session: Session, promised: Design, rows: Sequence[Row]) -> list[Row]:
    """The rows that may be used now: of who permits research, if they still keep the design's promise that each person
    is like `k` - 1 others. Raises Refused `questions.not_anonymous`, with what would be accepted."""
    if not promised.alike:
        raise BAD_QUESTIONS(
            'it promises nothing: add, for example, "anonymous": {"k": 5, "by": ["sex", "age"]}'
        )
    out = await kept_out(session, [one.patient for one in rows])
    within = [one for one in rows if one.patient not in out]
    require_alike(await engine.alike(promised, columns(promised, within)), promised.k)
    return within


def require_alike(found: Alike, k: int) -> None:
    """That the smallest group has so many. Raises Refused `questions.not_anonymous`."""
    if found.few:
        raise NOT_ANONYMOUS(
            f"{found.few} of {found.rows} persons are in groups of less than {k}, the smallest of {found.k}: "
            f"{found.k} could be promised, or {found.rows - found.few} persons used"
        )


# --- inside -----------------------------------------------------------------------------------------------------------


async def _own(
    session: Session, inquiry: bytes, table: bytes | None
) -> tuple[contract.Inquiry, Table, Design]:
    """The session's table in an inquiry, and what it is asked."""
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


async def _before(
    session: Session,
    shelf: Shelf,
    table: bytes,
    way: Way,
    document: bytes,
    asked: Design,
    patients: Sequence[bytes],
) -> tuple[list[Design], list[list[int | None]]]:
    """The lists of other tables with some of these persons, and all that was answered, as `engine.exact` takes them."""
    lists = shelf.beside(table, way, patients)
    earlier = [await read_document(session, one) for one in lists]
    told: list[list[int | None]] = []
    behind = 0
    for listed, has in reversed([*zip(lists, earlier, strict=True), (document, asked)]):
        told += [[*counts, *[None] * behind] for counts in shelf.told(listed, table, patients)]
        behind += len(has.cells)
    return earlier, told


async def _publish_for(session: Session, known: Sequence[Table], questions: bytes | None, cost: int) -> bytes:
    """Questions that each of these tables understands and can still pay for: else nothing is published."""
    counted: list[set[str]] = []
    for one in known:
        if questions is None or not (asked := design.read(questions, one.design)).questions:
            raise BAD_QUESTIONS("these tables have no list: say what is asked")
        counted = counted or results.groups(asked)
        if results.groups(asked) != counted:
            raise BAD_QUESTIONS(
                f"tables {known[0].id.hex()} and {one.id.hex()} describe their columns differently, so their counts "
                "cannot be added up: ask each by itself"
            )
        if one.about.way == NOISY and not 0 < cost <= one.about.left:
            raise contract.BUDGET_SPENT(
                f"{one.about.left} left of table {one.id.hex()}, for an answer that costs {cost}"
            )
    return await publish(session, questions or b"", known[0].design)


async def _with_noise(session: Session, asked: Design, rows: Sequence[Row], cost: int) -> Counting:
    out = await kept_out(session, [one.patient for one in rows])
    within = [one for one in rows if one.patient not in out]
    return Counting(asked, await engine.noisy(asked, columns(asked, within), cost), len(within), len(out))


async def _hand_in(session: Session, name: str, body: codec.Wire) -> Committed:
    return await session.act(name, body, certified=True)


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    await _rehearse(session, name, body)
    return await _hand_in(session, name, body)


async def _rehearse(session: Session, name: str, body: codec.Wire) -> None:
    """Whether the ledger would take it now."""
    operations = [registry.operation(name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
