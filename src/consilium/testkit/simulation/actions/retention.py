"""Hospitals declare retention rules, which must keep nothing but the named application's data after an erasure."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.charts import erasure
from consilium.testkit.simulation.actions import erasures, operations
from consilium.testkit.simulation.actions.people import DAY_MS, hospitals
from consilium.testkit.simulation.declarations import Action, pick
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.25
APPLICATION: Final = "trials"
"""The model already lets this application's items outlive an erasure."""
PERIOD_MS: Final = 3_650 * DAY_MS


class Retain(Action, frozen=True):
    """{hospital} declares that it keeps the data of trials for ten years after an erasure."""

    weight = 0.5
    opening = 2
    hospital: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, hospitals(world)))

    async def run(self, world: World) -> None:
        session = world.institution(self.hospital).session
        await erasure.retain_by_default(session, APPLICATION, "legal-obligation", period_ms=PERIOD_MS)


class BackUp(operations.BackUp, frozen=True):
    """{member} takes a backup."""

    is_preparation = True
    weight = 2


class ErasePatient(erasures.ErasePatient, frozen=True):
    """{patient} erases everything."""

    weight = 1
