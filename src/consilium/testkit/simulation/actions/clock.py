"""The passing of time."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.testkit.simulation.declarations import Action, require
from consilium.testkit.simulation.safes import KEY_AGE_MAX_MS, oldest_key_age_ms
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 1
HOURS: Final = (1, 5, 24, 3 * 24, 8 * 24, 31 * 24, 93 * 24)


class PassTime(Action, frozen=True):
    """The clocks jump forward."""

    weight = 4
    is_interruptible = False
    hours: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(rng.choice(HOURS))

    async def run(self, world: World) -> None:
        # The members cannot renew their online keys during a fault, and must not let them expire.
        key_age_ms = oldest_key_age_ms(world)
        require(key_age_ms is None or key_age_ms + self.hours * 3_600_000 <= KEY_AGE_MAX_MS)
        await world.network.jump(self.hours * 3_600)

    def sentence(self) -> str:
        amount, unit = (self.hours, "hour") if self.hours % 24 else (self.hours // 24, "day")
        return f"One {unit} passes." if amount == 1 else f"{amount} {unit}s pass."
