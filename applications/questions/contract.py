"""Questions instead of data: institutions answer from their own charts, and nobody departs from what they committed to.

An institution opens a *table*: what may be asked about its charts, in one of two *ways*, for good. An `exact` table has
a published list of questions, and answers these alone. A `noisy` one takes any question, and each costs something of a
*budget* that all who ask share: a whole number of micro-rho of zero-concentrated differential privacy, whose costs add
up.

An *inquiry* asks one or several tables. Each institution first commits to a salted hash of its answer. Once all have,
or the time for it is over, they open what they committed to. So nobody answers by what the others said; and who opens
something else, or nothing, is named.

Rows never come here, and neither does the answer to anything that would single somebody out: that is refused where the
rows are (`audit`).
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    EventKind,
    ExpiringList,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    documents,
    fields,
    identity,
)
from consilium.ledger.api import Digest, OperationContext, Refused, StateReader, Tag, codec

TABLES_MAX: Final = 16
"""In one inquiry."""
OPEN_TABLES_MAX: Final = 64
"""Of one institution, at a time."""
INQUIRIES_MAX: Final = 256
"""About one table, and by one institution, in LISTED_MS."""
ASKERS_MAX: Final = 64
OPENERS_MAX: Final = 512
"""So many institutions are listed by themselves. The tables of others are found by their names."""
BUDGET_MAX: Final = 100_000_000
"""In micro-rho: a hundred rho, with which noise protects nobody any more."""
CONTENT_BYTES_MAX: Final = 8 * 1024
TABLE_MS_MAX: Final = 10 * 366 * DAY_MS
INQUIRY_MS_MAX: Final = 92 * DAY_MS
LISTED_MS: Final = 31 * DAY_MS
"""So long after its end an inquiry is still listed; it stays in state."""
TABLE_WEIGHT: Final = 100
"""Asking one further table."""

_OWN_BYTES: Final = ID_BYTES // 2
_OWNER: Final = Tag("consilium/questions/owner/1")
_NAME: Final = Tag("consilium/questions/table/1")
_ANSWER: Final = Tag("consilium/questions/answer/1")

EXACT: Final = "exact"
NOISY: Final = "noisy"

BUDGET: Final = fields.Why("what answers may still tell about single persons: all who ask draw on it")
RESULT: Final = fields.Why("a result over many persons, which its institution gives for everybody")
COMMITMENT: Final = fields.Why(
    "a salted hash: it binds an institution to its answer, and tells nothing of it"
)

Budget = Annotated[int, msgspec.Meta(ge=0, le=BUDGET_MAX), BUDGET]
Way = Annotated[Literal["exact", "noisy"], fields.CLOSED]
Content = Annotated[bytes, msgspec.Meta(min_length=1, max_length=CONTENT_BYTES_MAX), RESULT]
Published = Annotated[codec.Bytes32, fields.DOCUMENT]
Committed = Annotated[codec.Bytes32, COMMITMENT]
Askers = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=ASKERS_MAX), fields.WHO]
Tables = Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=TABLES_MAX), fields.LIST]
Standing = Literal["waiting", "committed", "answered", "departed", "silent", "unopened"]
"""Where an institution stands with its answer. The last three name who did not do what they were to do: opened
something else than they committed to; did not commit in time; did not open what they committed to."""


# --- bodies -----------------------------------------------------------------------------------------------------------


class Open(codec.Wire, frozen=True):
    """`questions.open`: by an institution, a table that may be asked about, in one way for good. `document` says what
    it has, and of an exact table which questions it answers. Of a noisy one `budget` is all that answers may cost.
    `askers` are the institutions that may ask; none named, all may."""

    table: fields.Id
    document: Published
    way: Way
    budget: Budget
    askers: Askers
    until_ms: fields.Instant


class Close(codec.Wire, frozen=True):
    """`questions.close`: by its institution: nobody asks the table any more. It cannot be opened again."""

    table: fields.Id


class Ask(codec.Wire, frozen=True):
    """`questions.ask`: by an institution, of one or several tables. `document` has the questions: of exact tables their
    own list, else what the asker published. `cost` is what each noisy table spends, before it answers. Institutions
    commit until `commit_until_ms`, and open their answers until `until_ms`."""

    inquiry: fields.Id
    document: Published
    tables: Tables
    cost: Budget
    commit_until_ms: fields.Instant
    until_ms: fields.Instant


class Commit(codec.Wire, frozen=True):
    """`questions.commit`: by a table's institution, which binds itself to its answer before anybody sees another's."""

    inquiry: fields.Id
    table: fields.Id
    commitment: Committed


class Reveal(codec.Wire, frozen=True):
    """`questions.reveal`: by a table's institution, its answer, once all have committed or the time for it is over. Who
    opens something else than they committed to is named for good."""

    inquiry: fields.Id
    table: fields.Id
    salt: Annotated[codec.Bytes32, COMMITMENT]
    content: Content


# --- state and events -------------------------------------------------------------------------------------------------


class AskedTable(codec.Wire, frozen=True):
    """A table. It stays when it is over, so that nobody opens it in the other way. `left` is what remains of the
    budget."""

    owner: fields.Who
    document: Published
    way: Way
    budget: Budget
    left: Budget
    askers: Askers
    until_ms: fields.Instant


class Openers(codec.Wire, frozen=True):
    """Who has ever opened a table, in the order of time: nobody has to search."""

    institutions: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=OPENERS_MAX), fields.WHO]


class Inquiry(codec.Wire, frozen=True):
    """What was asked, and how many have committed to an answer."""

    asker: fields.Who
    document: Published
    way: Way
    tables: Tables
    cost: Budget
    commit_until_ms: fields.Instant
    until_ms: fields.Instant
    committed: Annotated[int, msgspec.Meta(ge=0, le=TABLES_MAX), fields.COUNT]


class Said(codec.Wire, frozen=True):
    """What the institution of a table committed to, and opened. `departed` is when it opened something else."""

    commitment: Committed
    content: Content | None
    departed: fields.Time | None


class TableChanged(codec.Wire, frozen=True):
    """The data of `questions.opened` and `questions.closed`."""

    table: fields.Id


class Answered(codec.Wire, frozen=True):
    """The data of `questions.asked`, of which no table is told, and of what tables then do."""

    inquiry: fields.Id
    table: fields.Id | None


# --- refusals ---------------------------------------------------------------------------------------------------------

BAD_TIME: Final = Refusal(
    "questions.bad_time",
    "The times are in the past, too far ahead, or in the wrong order.",
    "A table is open for ten years at most, an inquiry for 92 days; committing ends before opening does.",
)
BOTH_WAYS: Final = Refusal(
    "questions.both_ways",
    "Exact answers and answers with noise about the same data would give away what the noise hides.",
    "A table has one way for good, and an inquiry asks tables of one way. The message names the table.",
)
BUDGET_SPENT: Final = Refusal(
    "questions.budget_spent",
    "So much of the table's budget is not left.",
    "The message says what is left. Ask for less: a smaller cost means more noise.",
)
DONE_ALREADY: Final = Refusal(
    "questions.done_already",
    "There is such a table or inquiry already, or the institution has committed to its answer or opened it.",
    "Look at it: it may be this very one.",
)
NOT_LISTED: Final = Refusal(
    "questions.not_listed",
    "An exact table answers the questions of its published list, and no others.",
    "Ask for the whole list, which `consilium questions tables` names, or ask a table that answers with noise.",
)
NOT_NOW: Final = Refusal(
    "questions.not_now",
    "This cannot happen at this time: others have yet to commit to their answers, or the time for it is over.",
    "`consilium questions show` says what the inquiry waits for, and until when.",
)
NOT_YOURS: Final = Refusal(
    "questions.not_yours",
    "The table or the document is another institution's, or this institution may not ask the table.",
    "`consilium questions tables` says whose it is, and who may ask.",
)
TOO_MANY: Final = Refusal(
    "questions.too_many",
    "There is no room for another: an institution has 64 tables at a time, and as a table 256 inquiries in a month.",
    "Wait until one has ended.",
)
UNKNOWN: Final = Refusal(
    "questions.unknown",
    "There is no such table or inquiry, the table was not asked, or it is over.",
    "`consilium questions tables` and `consilium questions inquiries` list what there is.",
)

TABLES: Final = application_slot("questions", "tables", (ID_BYTES,), AskedTable, 1_280)
OPENERS: Final = application_slot("questions", "openers", (), Openers, 10 * 1024)
INQUIRIES: Final = application_slot("questions", "inquiries", (ID_BYTES,), Inquiry, 512)
SAID: Final = application_slot("questions", "said", (ID_BYTES, ID_BYTES), Said, CONTENT_BYTES_MAX + 128)
"""By inquiry and table."""
OWN: Final = ExpiringList("questions", "own", (ID_BYTES,), OPEN_TABLES_MAX, TOO_MANY)
"""The tables of an institution."""
LISTED: Final = ExpiringList("questions", "listed", (ID_BYTES,), INQUIRIES_MAX, TOO_MANY)
"""The inquiries about a table, and those of an institution."""

OPENED: Final = EventKind("questions.opened", TableChanged)
CLOSED: Final = EventKind("questions.closed", TableChanged)
ASKED: Final = EventKind("questions.asked", Answered)
COMMITTED: Final = EventKind("questions.committed", Answered)
ANSWERED: Final = EventKind("questions.answered", Answered)
DEPARTED: Final = EventKind("questions.departed", Answered)


# --- questions others ask ---------------------------------------------------------------------------------------------


def table_id(owner: bytes, name: str) -> bytes:
    """The id of an institution's table (16 bytes), by its name there: so a name is used once. Its second half is the
    owner's, so that nobody takes another's."""
    return _NAME.digest(owner, name.encode())[:_OWN_BYTES] + _OWNER.digest(owner)[:_OWN_BYTES]


def openers(state: StateReader) -> list[bytes]:
    """The institutions that have opened a table, over or not."""
    known = OPENERS.get(state)
    return [] if known is None else known.institutions


def commitment_of(inquiry: bytes, table: bytes, salt: bytes, content: bytes) -> Digest:
    """What binds a table's institution to its answer. Nobody can use it for another table."""
    return _ANSWER.digest(inquiry, table, salt, content)


def table_of(state: StateReader, table: bytes) -> AskedTable:
    """Over or not. Raises Refused `questions.unknown`."""
    known = TABLES.get(state, table)
    if known is None:
        raise UNKNOWN(f"table {table.hex()}")
    return known


def inquiry_of(state: StateReader, inquiry: bytes) -> Inquiry:
    """Over or not. Raises Refused `questions.unknown`."""
    known = INQUIRIES.get(state, inquiry)
    if known is None:
        raise UNKNOWN(f"inquiry {inquiry.hex()}")
    return known


def may_open(inquiry: Inquiry, time_ms: int) -> bool:
    """Whether answers are opened now: nobody can learn from them any more what to say."""
    is_complete = inquiry.committed == len(inquiry.tables)
    return time_ms < inquiry.until_ms and (is_complete or inquiry.commit_until_ms <= time_ms)


def stands(inquiry: Inquiry, said: Said | None, time_ms: int) -> Standing:
    """Where a table's institution stands at a block time."""
    if said is None:
        return "waiting" if time_ms < inquiry.commit_until_ms else "silent"
    if said.departed is not None:
        return "departed"
    if said.content is not None:
        return "answered"
    return "committed" if time_ms < inquiry.until_ms else "unopened"


# --- handlers ---------------------------------------------------------------------------------------------------------


def _open(body: Open, context: OperationContext) -> None:
    state, owner = context.state, context.sender
    _require_institution(context)
    if body.table[_OWN_BYTES:] != _OWNER.digest(owner)[:_OWN_BYTES]:
        raise NOT_YOURS(f"{body.table.hex()} is no id for a table of {owner.hex()}")
    if TABLES.get(state, body.table) is not None:
        raise DONE_ALREADY(f"table {body.table.hex()}")
    if not context.time_ms < body.until_ms <= context.time_ms + TABLE_MS_MAX:
        raise BAD_TIME(f"until {body.until_ms} ms")
    if (body.way == NOISY) != (body.budget > 0):
        raise BUDGET_SPENT("a noisy table has a budget, and an exact one has none")
    documents.keep(context, body.document)
    opened = AskedTable(owner, body.document, body.way, body.budget, body.budget, body.askers, body.until_ms)
    TABLES.put(state, opened, body.table)
    OWN.add(context, body.table, body.until_ms, owner)
    others = openers(state)
    if owner not in others and len(others) < OPENERS_MAX:
        OPENERS.put(state, Openers([*others, owner]))
    OPENED.emit(context, [body.table, owner], TableChanged(body.table))


def _close(body: Close, context: OperationContext) -> None:
    known = _own(body.table, context)
    if known.until_ms <= context.time_ms:
        raise UNKNOWN(f"table {body.table.hex()} is over")
    TABLES.put(context.state, msgspec.structs.replace(known, until_ms=context.time_ms), body.table)
    OWN.remove(context, body.table, context.sender)
    CLOSED.emit(context, [body.table, context.sender], TableChanged(body.table))


def _ask(body: Ask, context: OperationContext) -> None:
    state, asker = context.state, context.sender
    _require_institution(context)
    if INQUIRIES.get(state, body.inquiry) is not None:
        raise DONE_ALREADY(f"inquiry {body.inquiry.hex()}")
    if not context.time_ms < body.commit_until_ms < body.until_ms <= context.time_ms + INQUIRY_MS_MAX:
        raise BAD_TIME(f"commit until {body.commit_until_ms} ms, open until {body.until_ms} ms")
    if len(set(body.tables)) < len(body.tables):
        raise DONE_ALREADY("a table is named twice")
    way = table_of(state, body.tables[0]).way
    listed_until = body.until_ms + LISTED_MS
    for table in body.tables:
        context.charge(TABLE_WEIGHT)
        _spend(table, way, body, context)
        LISTED.add(context, body.inquiry, listed_until, table)
    if way == NOISY:
        _keep_questions(body.document, context)
    asked = Inquiry(asker, body.document, way, body.tables, body.cost, body.commit_until_ms, body.until_ms, 0)
    INQUIRIES.put(state, asked, body.inquiry)
    LISTED.add(context, body.inquiry, listed_until, asker)
    ASKED.emit(context, [body.inquiry, asker], Answered(body.inquiry, None))


def _commit(body: Commit, context: OperationContext) -> None:
    known = _asked(body.inquiry, body.table, context)
    if context.time_ms >= known.commit_until_ms:
        raise NOT_NOW(f"institutions committed until {known.commit_until_ms} ms")
    if SAID.get(context.state, body.inquiry, body.table) is not None:
        raise DONE_ALREADY("it has committed to an answer")
    SAID.put(context.state, Said(body.commitment, None, None), body.inquiry, body.table)
    more = msgspec.structs.replace(known, committed=known.committed + 1)
    INQUIRIES.put(context.state, more, body.inquiry)
    _tell(COMMITTED, body, context)


def _reveal(body: Reveal, context: OperationContext) -> None:
    known = _asked(body.inquiry, body.table, context)
    said = SAID.get(context.state, body.inquiry, body.table)
    if said is None:
        raise NOT_NOW("it has committed to nothing")
    if said.content is not None or said.departed is not None:
        raise DONE_ALREADY("it has opened its answer")
    if not may_open(known, context.time_ms):
        missing = len(known.tables) - known.committed
        raise NOT_NOW(
            f"{missing} have yet to commit, until {known.commit_until_ms} ms; it ends at {known.until_ms} ms"
        )
    # What does not fit is no refusal: that would leave no trace in state.
    fits = commitment_of(body.inquiry, body.table, body.salt, body.content) == said.commitment
    opened = (
        msgspec.structs.replace(said, content=body.content)
        if fits
        else msgspec.structs.replace(said, departed=context.time_ms)
    )
    SAID.put(context.state, opened, body.inquiry, body.table)
    _tell(ANSWERED if fits else DEPARTED, body, context)


# --- inside -----------------------------------------------------------------------------------------------------------


def _require_institution(context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())


def _own(table: bytes, context: OperationContext) -> AskedTable:
    known = table_of(context.state, table)
    if known.owner != context.sender:
        raise NOT_YOURS(f"table {table.hex()} is of {known.owner.hex()}")
    return known


def _spend(table: bytes, way: str, body: Ask, context: OperationContext) -> None:
    """What asking one table costs it."""
    known = table_of(context.state, table)
    if known.until_ms <= context.time_ms:
        raise UNKNOWN(f"table {table.hex()} is over")
    if known.askers and context.sender not in known.askers:
        raise NOT_YOURS(f"table {table.hex()} names who may ask")
    if known.way != way:
        raise BOTH_WAYS(f"table {table.hex()} is {known.way}")
    if way == EXACT:
        if body.document != known.document:
            raise NOT_LISTED(f"table {table.hex()} answers {known.document.hex()}")
        if body.cost:
            raise BUDGET_SPENT(f"table {table.hex()} is exact, and has no budget")
        return
    if not 0 < body.cost <= known.left:
        raise BUDGET_SPENT(f"{known.left} left of table {table.hex()}, for an answer that costs {body.cost}")
    TABLES.put(context.state, msgspec.structs.replace(known, left=known.left - body.cost), table)


def _keep_questions(document: bytes, context: OperationContext) -> None:
    """What was asked stays to be read for as long as the answers do."""
    if documents.served(context.state, document).publisher != context.sender:
        raise NOT_YOURS(f"document {document.hex()}")
    documents.keep(context, document)


def _asked(inquiry: bytes, table: bytes, context: OperationContext) -> Inquiry:
    """An inquiry about a table of the sender's."""
    known = inquiry_of(context.state, inquiry)
    if table not in known.tables:
        raise UNKNOWN(f"inquiry {inquiry.hex()} does not ask table {table.hex()}")
    _own(table, context)
    return known


def _tell(what: EventKind, body: Commit | Reveal, context: OperationContext) -> None:
    what.emit(context, [body.inquiry, context.sender], Answered(body.inquiry, body.table))


CONTRACT: Final = Contract(
    name="questions",
    operations=(
        OperationSpec("questions.open", Open, _open),
        OperationSpec("questions.close", Close, _close, quota=Quota.NEVER_REFUSED),
        OperationSpec("questions.ask", Ask, _ask),
        OperationSpec("questions.commit", Commit, _commit),
        OperationSpec("questions.reveal", Reveal, _reveal),
    ),
    slots=(TABLES, OPENERS, INQUIRIES, SAID, OWN.slot, LISTED.slot),
    events=(OPENED, CLOSED, ASKED, COMMITTED, ANSWERED, DEPARTED),
    refusals=(
        BAD_TIME,
        BOTH_WAYS,
        BUDGET_SPENT,
        DONE_ALREADY,
        NOT_LISTED,
        NOT_NOW,
        NOT_YOURS,
        TOO_MANY,
        UNKNOWN,
    ),
)
