"""Patients consent to research, and their accounting must show each use of their data once."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from random import Random
from typing import Final, Self

from consilium.client.operations.charts import patient_data
from consilium.client.operations.consent import consent
from consilium.testkit.simulation.actions.consents import ConsentIds
from consilium.testkit.simulation.actions.letters import WITHHOLDING
from consilium.testkit.simulation.actions.people import DAY_MS
from consilium.testkit.simulation.attempts import expect_sum
from consilium.testkit.simulation.declarations import LOGGED_ONCE, Action, invariant, pick, require
from consilium.testkit.simulation.facts import kept_current
from consilium.testkit.simulation.model import Answer, Fact, Provision, all_of, any_of, negate
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15
RESEARCHER: Final = "North"
"""The hospital that uses its patients' data for research."""


class ResearchConsents(list[Provision]):
    """The consents to research by RESEARCHER."""


@dataclass
class Use:
    """An application's disclosure of the data of several patients.

    Attributes:
        reference: The id of the order, inquiry or trial.
        includes: Whether the disclosure has each patient's data.
    """

    application: str
    reference: bytes
    recipient: str
    includes: dict[str, Answer]
    completed: Fact = field(default_factory=Fact)


class Uses(list[Use]):
    """The uses that the story has attempted."""


def add_narrow_consent(world: World, name: str, patient: str, grantee: str, days: int) -> Provision:
    """Add a consent that opens no record of a chart. Patients revoke it, and a recovery suspends it, like any other."""
    until_ms = world.model.now_ms() + days * DAY_MS
    world.model.consents[name] = Provision(patient, grantee, frozenset(), until_ms)
    return world.model.consents[name]


def next_consent_name(world: World) -> str:
    """Return the name that the story's next consent has."""
    return f"consent {len(world.model.consents) + 1}"


def permits_research(world: World) -> dict[str, Answer]:
    """Return for each patient whether RESEARCHER may use their general records now."""
    model, consents = world.model, world.state(ResearchConsents)
    return kept_current(
        lambda: {
            patient: all_of(
                any_of(model.is_in_force(entry) for entry in consents if entry.patient == patient),
                negate(model.is_blocked(patient, RESEARCHER)),
                # The product cannot check a table's row against the withholding of a single record.
                WITHHOLDING not in world.person(patient).states,
                negate(world.person(patient).erased.holds),
                negate(model.is_dead(patient)),
            )
            for patient in model.accounts
        }
    )


class AllowResearch(Action, frozen=True):
    """{patient} lets North use general records for research for {days} days ({name})."""

    name: str
    patient: str
    days: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        answers = permits_research(world)
        patient = pick(rng, [name for name in world.model.patients if not answers[name]])
        return cls(next_consent_name(world), patient, rng.choice((30, 400, 400)))

    async def run(self, world: World) -> None:
        session = world.patient(self.patient)
        require(self.name not in world.model.consents)
        entry = add_narrow_consent(world, self.name, self.patient, RESEARCHER, self.days)
        world.state(ResearchConsents).append(entry)
        with world.changing(entry.granted):
            world.state(ConsentIds)[self.name], _ = await consent.grant(
                session, world.identity(RESEARCHER), ["HRESCH"], not_after_ms=entry.until_ms
            )


@invariant("end")
async def every_use_is_logged_once(world: World) -> None:
    """Every patient fetches the disclosures that applications have logged."""
    for patient in world.model.patients if world.state(Uses) else ():
        answers: defaultdict[tuple[str, bytes, str], list[Answer]] = defaultdict(list)
        for use in world.state(Uses):
            is_disclosed = all_of(use.includes.get(patient, False), use.completed.holds)
            answers[use.application, use.reference, use.recipient].append(is_disclosed)
        log = await world.call(patient, patient_data.disclosures_of)
        counts = Counter(
            (entry.disclosure.application, entry.disclosure.reference, entry.disclosure.recipient)
            for entries in log.items.values()
            for entry in entries
        )
        for (application, reference, recipient), use_answers in answers.items():
            count = counts[application, reference, world.identity(recipient)]
            description = (
                f"the number of {patient}'s log entries for a disclosure by {application} to {recipient}"
            )
            expect_sum(description, count, [(1, any_of(use_answers))], LOGGED_ONCE)
