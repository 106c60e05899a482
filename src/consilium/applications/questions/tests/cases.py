"""Bodies of questions for tests, the cases of their golden files, and what happened in a world that was lived in.

North and South open tables; West asks them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consilium.applications.questions import contract
from consilium.applications.questions.contract import version_2
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import documents
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

INQUIRY = some("inquiry")
SALT = some("salt", 32)
QUESTIONS, OTHER = b"How many have asthma?", b"How old are they?"
NAMES = {QUESTIONS: "questions.asked", OTHER: "questions.other"}
CONTENT = b'{"1": {"count": 86}}'
COST = 100_000
NORTHERN, SOUTHERN = (contract.table_id(one.id, "Asthma") for one in (NORTH, SOUTH))


def published(who: Actor = WEST, content: bytes = QUESTIONS) -> tuple[tuple[Actor, Body], ...]:
    """What a table or an inquiry names."""
    body = w.publishing(who, content, NAMES[content])
    return (who, documents.Supply(body.document, 0, content)), (who, body)


def document(who: Actor = WEST, content: bytes = QUESTIONS) -> bytes:
    return w.publishing(who, content, NAMES[content]).document


def opening(who: Actor = NORTH, way: str = "exact", **changes: Any) -> contract.Open:
    """For a year, and for everybody."""
    plain: dict[str, Any] = {
        "table": contract.table_id(who.id, "Asthma"),
        "document": document(),
        "way": way,
        "budget": 5 * COST if way == "noisy" else 0,
        "askers": [],
        "until_ms": START_MS + 366 * DAY_MS,
    }
    return contract.Open(**{**plain, **changes})


def asking(tables: Sequence[bytes] = (NORTHERN, SOUTHERN), **changes: Any) -> contract.Ask:
    """Institutions have a day to commit, and another to open."""
    plain: dict[str, Any] = {
        "inquiry": INQUIRY,
        "document": document(),
        "cost": 0,
        "commit_until_ms": START_MS + DAY_MS,
        "until_ms": START_MS + 2 * DAY_MS,
    }
    return contract.Ask(tables=list(tables), **{**plain, **changes})


def committing(table: bytes = NORTHERN, content: bytes = CONTENT) -> contract.Commit:
    return contract.Commit(INQUIRY, table, contract.commitment_of(INQUIRY, table, SALT, content))


def revealing(table: bytes = NORTHERN, content: bytes = CONTENT) -> contract.Reveal:
    return contract.Reveal(INQUIRY, table, SALT, content)


EXACT = (*published(), (NORTH, opening()), (SOUTH, opening(SOUTH)))
NOISY = (*published(), (NORTH, opening(way="noisy")), (SOUTH, opening(SOUTH, "noisy")))
ASKED = (*EXACT, (WEST, asking()))
HALF = (*ASKED, (NORTH, committing()))
COMMITTED = (*HALF, (SOUTH, committing(SOUTHERN)))


def live(world: ContractHarness) -> None:
    """An inquiry to which both have committed, one of them has answered, and a table with noise beside."""
    steps = (
        *COMMITTED,
        (NORTH, revealing()),
        (NORTH, opening(way="noisy", table=contract.table_id(NORTH.id, "Fractures"))),
        *SUMMED[len(published()) :],
    )
    for who, body in steps:
        world.ok(who, body)


def later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, Any]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


CASES: dict[str, list[Case]] = {
    "questions.open": [
        ("that answers a list", by(NORTH, opening(), *published())),
        ("that answers with noise", by(NORTH, opening(way="noisy"), *published())),
        ("in the other way", by(NORTH, opening(way="noisy"), *EXACT)),
        ("in another's name", by(SOUTH, opening(), *published())),
        ("with noise, and no budget", by(NORTH, opening(way="noisy", budget=0), *published())),
        ("with exact answers, and a budget", by(NORTH, opening(budget=1), *published())),
        ("until yesterday", by(NORTH, opening(until_ms=START_MS - DAY_MS), *published())),
        ("without its questions", by(NORTH, opening())),
        ("by somebody of the staff", by(DORA, opening(), *published())),
    ],
    "questions.close": [
        ("by its institution", by(NORTH, contract.Close(NORTHERN), *EXACT)),
        ("by another", by(SOUTH, contract.Close(NORTHERN), *EXACT)),
        ("twice", by(NORTH, contract.Close(NORTHERN), *EXACT, (NORTH, contract.Close(NORTHERN)))),
    ],
    "questions.ask": [
        ("the list, of two", by(WEST, asking(), *EXACT)),
        ("with noise, of two", by(WEST, asking(cost=COST), *NOISY)),
        ("for more than is left", by(WEST, asking(cost=5 * COST + 1), *NOISY)),
        ("with noise, for nothing", by(WEST, asking(), *NOISY)),
        ("exactly, at a cost", by(WEST, asking(cost=COST), *EXACT)),
        (
            "what is not on the list",
            by(WEST, asking(document=document(content=OTHER)), *EXACT, *published(content=OTHER)),
        ),
        (
            "in both ways",
            by(WEST, asking(), *published(), (NORTH, opening()), (SOUTH, opening(SOUTH, "noisy"))),
        ),
        ("with another's questions", by(SOUTH, asking(cost=COST), *NOISY)),
        (
            "by whom the table does not name",
            by(WEST, asking([NORTHERN]), *published(), (NORTH, opening(askers=[SOUTH.id]))),
        ),
        ("the same table twice", by(WEST, asking([NORTHERN, NORTHERN]), *EXACT)),
        ("a second time", by(WEST, asking(), *ASKED)),
        ("a table that is closed", by(WEST, asking(), *EXACT, (NORTH, contract.Close(NORTHERN)))),
        ("a table that is not there", by(WEST, asking([INQUIRY]), *EXACT)),
        ("without time to open", by(WEST, asking(until_ms=START_MS + DAY_MS), *EXACT)),
        ("by somebody of the staff", by(DORA, asking(), *EXACT)),
    ],
    "questions.commit": [
        ("in time", by(NORTH, committing(), *ASKED)),
        ("too late", later(1, by(NORTH, committing(), *ASKED))),
        ("once more", by(NORTH, committing(content=b"{}"), *HALF)),
        ("for another", by(SOUTH, committing(), *ASKED)),
        ("to what nobody asked", by(NORTH, committing(), *EXACT)),
        (
            "for a table that was not asked",
            by(SOUTH, committing(SOUTHERN), *EXACT, (WEST, asking([NORTHERN]))),
        ),
    ],
    "questions.reveal": [
        ("once all have committed", by(NORTH, revealing(), *COMMITTED)),
        ("when the others had their time", later(1, by(NORTH, revealing(), *HALF))),
        ("something else", by(NORTH, revealing(content=b'{"1": {"count": 87}}'), *COMMITTED)),
        ("before another has committed", by(NORTH, revealing(), *HALF)),
        ("too late", later(2, by(NORTH, revealing(), *COMMITTED))),
        ("without a commitment", later(1, by(NORTH, revealing(), *ASKED))),
        ("twice", by(NORTH, revealing(), *COMMITTED, (NORTH, revealing()))),
        (
            "the right thing, after something else",
            by(NORTH, revealing(), *COMMITTED, (NORTH, revealing(content=b"{}"))),
        ),
    ],
}


# --- version 2: North, South and West have secure tables, and West asks -----------------------------------------------

SITES = (NORTH, SOUTH, WEST)
SECURE_TABLES = [contract.table_id(one.id, "Heart") for one in SITES]
AGGREGATION = some("aggregation")
RESULT = b'{"missing":[],"counts":[86]}'


def opening_secure(who: Actor = NORTH, **changes: Any) -> version_2.OpenSecure:
    plain = {"table": contract.table_id(who.id, "Heart"), "document": document(), "askers": []}
    return version_2.OpenSecure(**{**plain, "until_ms": START_MS + 366 * DAY_MS, **changes})


def aggregating(tables: Sequence[bytes] = SECURE_TABLES, **changes: Any) -> version_2.Aggregate:
    plain = {"aggregation": AGGREGATION, "document": document(), "until_ms": START_MS + DAY_MS}
    return version_2.Aggregate(tables=list(tables), **{**plain, **changes})


JOIN = version_2.Join(AGGREGATION, some("key", 32))
VECTOR = version_2.Contribute(AGGREGATION, 0, some("vector", 32), None)
REPORT = version_2.Contribute(AGGREGATION, 1, None, RESULT)
DECLINE = version_2.Decline(AGGREGATION, "declined", [])
SECURE = (*published(), *((one, opening_secure(one)) for one in SITES))
REQUESTED = (*SECURE, (WEST, aggregating()))
JOINED = (*REQUESTED, *((one, JOIN) for one in SITES))
SUMMED = (*JOINED, *((one, VECTOR) for one in SITES))
SECOND_TABLE = contract.table_id(NORTH.id, "Second")
TWO_AND_SECOND = [SECOND_TABLE, *SECURE_TABLES[1:]]

CASES |= {
    "questions.open_secure": [
        ("for a study", by(NORTH, opening_secure(), *published())),
        ("twice", by(NORTH, opening_secure(), *SECURE)),
        ("under the name of an exact table", by(NORTH, opening_secure(table=NORTHERN), *EXACT)),
        ("in another's name", by(SOUTH, opening_secure(), *published())),
        ("without its study", by(NORTH, opening_secure())),
        ("until yesterday", by(NORTH, opening_secure(until_ms=START_MS - DAY_MS), *published())),
        ("by a staff member", by(DORA, opening_secure(), *published())),
    ],
    "questions.aggregate": [
        ("the study's counts", by(WEST, aggregating(), *SECURE)),
        (
            "a model",
            by(WEST, aggregating(document=document(content=OTHER)), *SECURE, *published(content=OTHER)),
        ),
        (
            "another's model",
            by(NORTH, aggregating(document=document(content=OTHER)), *SECURE, *published(content=OTHER)),
        ),
        ("of two institutions", by(WEST, aggregating(SECURE_TABLES[:2]), *SECURE)),
        (
            "of two tables of one institution",
            by(
                WEST,
                aggregating([*SECURE_TABLES, SECOND_TABLE]),
                *SECURE,
                (NORTH, opening_secure(table=SECOND_TABLE)),
            ),
        ),
        (
            "of different studies",
            by(
                WEST,
                aggregating(TWO_AND_SECOND),
                *SECURE,
                *published(content=OTHER),
                (NORTH, opening_secure(table=SECOND_TABLE, document=document(content=OTHER))),
            ),
        ),
        (
            "of a restricted table",
            by(
                WEST,
                aggregating(TWO_AND_SECOND),
                *SECURE,
                (NORTH, opening_secure(table=SECOND_TABLE, askers=[SOUTH.id])),
            ),
        ),
        ("of a closed table", by(WEST, aggregating(), *SECURE, (NORTH, contract.Close(SECURE_TABLES[0])))),
        ("twice", by(WEST, aggregating(), *REQUESTED)),
        ("until yesterday", by(WEST, aggregating(until_ms=START_MS - DAY_MS), *SECURE)),
        ("by a staff member", by(DORA, aggregating(), *SECURE)),
    ],
    "questions.join": [
        ("first", by(NORTH, JOIN, *REQUESTED)),
        ("last, which binds the tables", by(WEST, JOIN, *JOINED[:-1])),
        ("twice", by(NORTH, JOIN, *JOINED)),
        ("too late", later(1, by(NORTH, JOIN, *REQUESTED))),
        ("without a table", by(DORA, JOIN, *REQUESTED)),
        ("an unknown aggregation", by(NORTH, JOIN, *SECURE)),
    ],
    "questions.contribute": [
        ("a vector", by(NORTH, VECTOR, *JOINED)),
        ("before all have joined", by(NORTH, VECTOR, *JOINED[:-1])),
        ("twice", by(NORTH, VECTOR, *SUMMED)),
        ("before the round has begun", by(NORTH, REPORT, *SUMMED[:-1])),
        ("nothing", by(NORTH, version_2.Contribute(AGGREGATION, 0, None, None), *JOINED)),
        ("the same result", by(SOUTH, REPORT, *SUMMED, (NORTH, REPORT))),
        (
            "another result",
            by(SOUTH, version_2.Contribute(AGGREGATION, 1, None, b"{}"), *SUMMED, (NORTH, REPORT)),
        ),
        ("after a refusal", by(NORTH, VECTOR, *JOINED, (SOUTH, DECLINE))),
    ],
    "questions.decline": [
        ("by a participant", by(NORTH, DECLINE, *REQUESTED)),
        ("by an outsider", by(DORA, DECLINE, *REQUESTED)),
        ("after the result", by(NORTH, DECLINE, *SUMMED, *((one, REPORT) for one in SITES))),
    ],
}
CASES["questions.open"].append(
    ("under the name of a secure table", by(NORTH, opening(table=SECURE_TABLES[0]), *SECURE))
)
CASES["questions.close"] += [
    ("a secure table", by(NORTH, contract.Close(SECURE_TABLES[0]), *SECURE)),
    ("another's secure table", by(SOUTH, contract.Close(SECURE_TABLES[0]), *SECURE)),
]
