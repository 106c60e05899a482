"""West queries North's patients. An answer counts only consenting patients, and no budget is spent twice.

The simulator has no child processes, so the engine counts in this one.
"""

import json
from dataclasses import dataclass, field
from unittest.mock import patch

import msgspec

from consilium import sdk
from consilium.applications.questions.client import queries
from consilium.applications.questions.database.store import FOLDER, AnswerStore
from consilium.applications.questions.formats import counting_process, engine
from consilium.applications.questions.model import rows
from consilium.client import new_id
from consilium.testkit.simulation.actions import research
from consilium.testkit.simulation.actions.people import DAY_MS
from consilium.testkit.simulation.attempts import Attempt, expect_sum, is_before, is_below
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    ONLY_ALLOWED,
    USED_ONCE,
    Action,
    Violation,
    invariant,
    require,
)
from consilium.testkit.simulation.model import Fact, all_of, negate

FREQUENCY = 0.2
OWNER, ASKER = research.RESEARCHER, "West"
SMALLEST = 2
COST = 100_000
INQUIRIES_MAX = 3
"""The number of inquiries that the budget of a noisy table covers."""
PHASE_MS = 20 * DAY_MS
QUESTIONS = [{"count": {}}]
STUDY = {"title": "Our patients", "smallest": SMALLEST, "columns": {"sex": {"values": ["female", "male"]}}}


@dataclass
class Inquiry:
    """An inquiry. `use` is the answer to which the owner has committed."""

    asked_ms: int
    id: bytes = field(default_factory=new_id)
    asked: Fact = field(default_factory=Fact)
    use: research.Use | None = None
    revealed: Fact = field(default_factory=Fact)


class Study:
    def __init__(self):
        self.table = None
        self.is_noisy = False
        self.closed = Fact()
        self.inquiries = {}


def study_in(world):
    require(world.state(Study).table)
    return world.state(Study)


def store_of(world):
    return AnswerStore(world.institution(OWNER).folder / FOLDER)


def rows_of(world, design):
    """Return a row for every patient, as in a file that nobody has checked for consent or erasure."""
    return [rows.row(design, world.identity(patient), {"sex": "female"}) for patient in world.model.accounts]


async def count_in_process(task, result_type):
    return msgspec.json.decode(msgspec.json.encode(counting_process.evaluate(task)), type=result_type)


class OpenTable(Action, frozen=True):
    """North opens a table of its patients, which gives West {mode} answers."""

    weight = 0
    opening = 1
    is_interruptible = False
    mode: str

    @classmethod
    def choose(cls, world, rng):
        return cls(rng.choice(("exact", "noisy")))

    async def run(self, world):
        require(engine.is_installed() and not world.network.faults)
        world.stack.enter_context(patch.object(engine, "_run", count_in_process))
        study, session = world.state(Study), world.institution(OWNER).session
        study.is_noisy = self.mode == "noisy"
        content = STUDY if study.is_noisy else STUDY | {"questions": QUESTIONS}
        document = await sdk.questions.publish(session, json.dumps(content).encode())
        study.table = await sdk.questions.open(
            session,
            "Patients",
            document,
            session.clock_ms + 3_000 * DAY_MS,
            rows_of(world, await sdk.questions.read_document(session, document)),
            store_of(world),
            budget=INQUIRIES_MAX * COST if study.is_noisy else 0,
            askers=[world.identity(ASKER)],
            leave_out=True,
        )


class AllowResearch(research.AllowResearch, frozen=True):
    """{patient} lets North use general records for research for {days} days ({name})."""

    is_preparation = True
    opening = 2


class Ask(Attempt, frozen=True):
    """{actor} tries to ask how many patients the table has ({name})."""

    weight = 1.5
    invariant_name = USED_ONCE
    name: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(actor, f"inquiry {len(study_in(world).inquiries) + 1}") for actor in (ASKER, "South")]

    def is_allowed(self, world):
        study = study_in(world)
        earlier_inquiries = [inquiry.asked.holds for inquiry in study.inquiries.values()]
        has_budget = is_below(INQUIRIES_MAX, earlier_inquiries) if study.is_noisy else True
        return all_of(self.actor == ASKER, negate(study.closed.holds), has_budget)

    def changes(self, world):
        inquiry = study_in(world).inquiries[self.name] = Inquiry(world.model.now_ms())
        return [inquiry.asked]

    async def perform(self, world, session):
        study = study_in(world)
        inquiry = study.inquiries.get(self.name) or Inquiry(0)
        arguments = (json.dumps(QUESTIONS).encode(), COST) if study.is_noisy else ()
        await sdk.questions.ask(
            session, [study.table.id], *arguments, commit_ms=PHASE_MS, open_ms=PHASE_MS, identifier=inquiry.id
        )


class _Step(Attempt, frozen=True):
    weight = 0.4
    urgency = 0.2
    name: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(OWNER, name) for name in study_in(world).inquiries]

    def inquiry(self, world):
        return require(study_in(world).inquiries.get(self.name))


class Answer(_Step, frozen=True):
    """{actor} tries to count its patients for {name}, and to commit to the answer."""

    def is_allowed(self, world):
        inquiry = self.inquiry(world)
        is_new = negate(inquiry.use.completed.holds) if inquiry.use else True
        return all_of(inquiry.asked.holds, is_new, is_before(world, inquiry.asked_ms + PHASE_MS))

    def changes(self, world):
        inquiry, includes = self.inquiry(world), research.permits_research(world)
        if inquiry.use:
            # An interrupted attempt may have saved its answer, which this one then commits.
            earlier_includes = inquiry.use.includes
            includes |= {
                patient: answer if answer == earlier_includes.get(patient, False) else None
                for patient, answer in includes.items()
            }
        inquiry.use = research.Use("questions", inquiry.id, ASKER, includes)
        world.state(research.Uses).append(inquiry.use)
        return [inquiry.use.completed]

    async def perform(self, world, session):
        inquiry, table_rows = self.inquiry(world), rows_of(world, study_in(world).table.design)
        counting = await sdk.questions.commit(session, inquiry.id, table_rows, store_of(world))
        if counting and inquiry.use:
            patients = [(1, answer) for answer in inquiry.use.includes.values()]
            expect_sum(
                f"the number of patients in the answer to {self.name}",
                counting.persons,
                patients,
                ONLY_ALLOWED,
            )


class Reveal(_Step, frozen=True):
    """{actor} tries to reveal its answer to {name}."""

    invariant_name = USED_ONCE

    def is_allowed(self, world):
        inquiry = self.inquiry(world)
        is_committed = inquiry.use.completed.holds if inquiry.use else False
        is_in_time = is_before(world, inquiry.asked_ms + 2 * PHASE_MS)
        return all_of(is_committed, negate(inquiry.revealed.holds), is_in_time)

    def changes(self, world):
        return [self.inquiry(world).revealed]

    async def perform(self, world, session):
        await sdk.questions.reveal(session, self.inquiry(world).id, store_of(world))


class Close(Attempt, frozen=True):
    """{actor} tries to close the table."""

    weight = 0.1

    @classmethod
    def candidates(cls, world, rng):
        return [cls(actor) for actor in (OWNER, ASKER) if study_in(world).closed.holds is False]

    def is_allowed(self, world):
        return self.actor == OWNER

    def changes(self, world):
        return [study_in(world).closed]

    async def perform(self, world, session):
        await sdk.questions.close(session, study_in(world).table.id)


@invariant("end")
async def answers_expose_nobody_and_the_budget_adds_up(world):
    study, session, exact_counts = study_in(world), world.institution(ASKER).session, []
    if study.is_noisy:
        table = (await queries.table(session, study.table.id)).about
        costs = [(COST, inquiry.asked.holds) for inquiry in study.inquiries.values()]
        expect_sum("the spent budget", table.budget - table.left, costs)
    for name, inquiry in study.inquiries.items():
        if not inquiry.revealed.holds:
            continue
        report = await queries.inquiry(session, inquiry.id)
        if report.sites[0].standing != "answered":
            raise Violation(NOTHING_LOST, f"the answer to {name} has the status {report.sites[0].standing}")
        (total,) = report.told[0].bars
        if total.of and not study.is_noisy:
            patients = [(1, answer) for answer in inquiry.use.includes.values()]
            expect_sum(f"the answer to {name}", total.count, patients, ONLY_ALLOWED)
            exact_counts.append(total.count)
    if any(0 < abs(count - other) < SMALLEST for count in exact_counts for other in (0, *exact_counts)):
        raise Violation(ONLY_ALLOWED, f"the exact answers {exact_counts} expose a single patient")
