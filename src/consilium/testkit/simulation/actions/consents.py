"""Patients grant and revoke consents."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.consent import consent
from consilium.testkit.simulation.actions.charts import DIAGNOSES
from consilium.testkit.simulation.actions.people import clinicians, hospitals
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.model import GENERAL, Consent
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
DAY_MS: Final = 86_400_000


class ConsentIds(dict[str, bytes]):
    """The ledger id of each acknowledged consent, by its name in the story."""


class Grant(Action, frozen=True):
    """{patient} lets {grantee} read {scope} records for {days} days ({name})."""

    weight = 4
    name: str
    patient: str
    grantee: str
    scope: str
    days: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(
            f"consent {len(world.model.consents) + 1}",
            pick(rng, world.model.patients),
            pick(rng, [*hospitals(world), *clinicians(world)]),
            rng.choice((GENERAL, "all")),
            rng.choice((2, 30, 400)),
        )

    async def run(self, world: World) -> None:
        session, grantee = world.session(self.patient), world.identity(self.grantee)
        until_ms = session.clock_ms + self.days * DAY_MS
        categories = frozenset(DIAGNOSES if self.scope == "all" else [GENERAL])
        entry = world.model.consents[self.name] = Consent(self.patient, self.grantee, categories, until_ms)
        with world.changing(entry.granted):
            world.state(ConsentIds)[self.name], _ = await consent.grant(
                session,
                grantee,
                ["TREAT"],
                not_after_ms=until_ms,
                compartments="everything" if self.scope == "all" else None,
            )


class Revoke(Action, frozen=True):
    """{patient} revokes {name}."""

    weight = 2
    patient: str
    name: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        consents = world.model.consents
        name = pick(rng, [name for name in world.state(ConsentIds) if consents[name].revoked.holds is False])
        return cls(consents[name].patient, name)

    async def run(self, world: World) -> None:
        consent_id = require(world.state(ConsentIds).get(self.name))
        entry, session = world.model.consents[self.name], world.session(self.patient)
        require(entry.revoked.holds is False)
        with world.changing(entry.revoked):
            await consent.revoke(session, consent_id)
