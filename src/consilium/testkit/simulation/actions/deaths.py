"""Patients name executors and die, and a mistaken death is vetoed."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.consent import consent, death
from consilium.client.operations.records import contributions, records
from consilium.contracts.kernel import classes
from consilium.testkit.simulation.actions.charts import read_at_gateway, read_with_key
from consilium.testkit.simulation.actions.consents import ALL, categories_in
from consilium.testkit.simulation.actions.people import DAY_MS, ISSUER, chart_readers
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.model import GENERAL, Provision
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.35
VETO_MS: Final = 14 * DAY_MS
EXECUTOR_DAYS: Final = 3_660
"""The longest period, which no story outlasts."""
CHECK_CHANCE: Final = 0.7


class _CheckedDeaths(set[str]):
    """The dead patients whose keys have been tried."""


def _reported_dead(world: World) -> list[str]:
    return [name for name in world.model.accounts if world.person(name).death_attested.holds]


class NameExecutor(Action, frozen=True):
    """{patient} names {executor} as the executor for {scope} records."""

    weight = 0.7
    patient: str
    executor: str
    scope: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = pick(rng, world.model.patients)
        executor = pick(rng, [name for name in world.model.patients if name != patient])
        return cls(patient, executor, rng.choice((GENERAL, ALL)))

    async def run(self, world: World) -> None:
        session, executor = world.patient(self.patient), world.patient(self.executor).identity
        require(world.person(self.patient).death_attested.holds is False)
        require(all(entry.patient != self.patient for entry in world.model.executors))
        entry = Provision(self.patient, self.executor, categories_in(self.scope), consent.FOREVER)
        world.model.executors.append(entry)
        with world.changing(entry.granted):
            await death.name_executor(
                session,
                executor,
                days=EXECUTOR_DAYS,
                compartments="everything" if self.scope == ALL else None,
            )


class Die(Action, frozen=True):
    """Two members attest that {patient} has died."""

    weight = 1.5
    is_interruptible = False
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        survivors = [name for name in world.model.patients if name not in _reported_dead(world)]
        require(not world.network.faults and len(survivors) > 1)
        return cls(pick(rng, survivors))

    async def run(self, world: World) -> None:
        identity, person = world.patient(self.patient).identity, world.person(self.patient)
        require(not world.network.faults and person.death_attested.holds is False)
        person.death_ms = world.model.now_ms() + VETO_MS
        with world.changing(person.death_attested):
            for member in world.network.members[:2]:
                await death.attest(member.session, identity)


class Veto(Action, frozen=True):
    """{patient} is alive, and vetoes the death."""

    weight = 0.3
    patient: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, _reported_dead(world)))

    async def run(self, world: World) -> None:
        require(self.patient in _reported_dead(world))
        with world.changing(world.person(self.patient).death_attested, to=False):
            await death.veto(world.session(self.patient))
        world.person(self.patient).states.add("death vetoed")


class ActAfterDeath(Action, frozen=True):
    """{reader} and any executor try to read {patient}'s chart, and {patient}'s key tries to make changes."""

    weight = 1.5
    patient: str
    reader: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return (
            any(
                world.model.is_dead(name) and name not in world.state(_CheckedDeaths)
                for name in _reported_dead(world)
            )
            and rng.random() < CHECK_CHANCE
        )

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        patient = pick(rng, [name for name in _reported_dead(world) if world.model.is_dead(name)])
        return cls(patient, pick(rng, chart_readers(world)))

    async def run(self, world: World) -> None:
        session = world.session(self.patient)
        require(world.model.is_dead(self.patient))
        world.state(_CheckedDeaths).add(self.patient)
        await read_at_gateway(world, self.reader, self.patient, "$everything")
        for entry in world.model.executors:
            if entry.patient == self.patient:
                await read_with_key(world, entry.grantee, self.patient)
        # Nobody at this member reads charts, so the consent would change nothing in the model.
        grantee = world.identity(ISSUER)
        is_allowed = None if world.network.is_on_old_protocol else False
        with world.attempt(is_allowed, "a consent from a dead patient's key"):
            await consent.grant(session, grantee, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS)
        note = records.Payload(b"A note.", HeaderFields("Binary", "", "text/plain"), (classes.GENERAL,))
        with world.attempt(is_allowed, "a record from a dead patient's key"):
            await contributions.contribute(session, session.identity, note)
