"""Crashes, restarts and partitions."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.testkit.simulation.caches import empty_caches
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.75
PARTS: Final = ("node", "gateway", "machine")
HEAL_CHANCE: Final = 0.3
"""The chance that the faults end at each step, so a fault lasts for about three steps."""
DELAY_MS_MAX: Final = 250
"""About as long as a write takes to reach the ledger."""


async def _crash(institution: Institution, part: str) -> None:
    if part == "machine":
        await institution.kill()
    elif (process := institution.node if part == "node" else institution.gateway) is not None:
        await process.kill()


class Crash(Action, frozen=True):
    """The {part} of {member} crashes."""

    member: str
    part: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, world.members), rng.choice(PARTS))

    async def run(self, world: World) -> None:
        await _crash(world.institution(self.member), self.part)


class CrashDuringNextStep(Action, frozen=True):
    """The {part} of {member} will crash {delay_ms} ms into the next step."""

    weight = 2
    member: str
    part: str
    delay_ms: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        member = pick(rng, [*world.members, *world.members[:2]])
        return cls(member, rng.choice(PARTS), rng.randrange(DELAY_MS_MAX))

    async def run(self, world: World) -> None:
        institution = world.institution(self.member)
        world.next_fault = (self.delay_ms / 1_000, lambda: _crash(institution, self.part))


class Restart(Action, frozen=True):
    """{member} restarts its node and its gateway."""

    weight = 0.5
    is_interruptible = False
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, world.members))

    async def run(self, world: World) -> None:
        await world.institution(self.member).stop()
        await world.network.heal()


class RestartGateway(Action, frozen=True):
    """Every process empties its caches, and {member} restarts its gateway."""

    weight = 2
    is_interruptible = False
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, [member for member in world.members if world.institution(member).has_gateway]))

    async def run(self, world: World) -> None:
        institution = world.institution(self.member)
        require(not world.network.faults and institution.has_gateway)
        empty_caches()
        await institution.restart_gateway()


class Bounce(Action, frozen=True):
    """The node of {member} crashes and starts again, and nobody waits until it has caught up."""

    is_interruptible = False
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, [*world.members, *world.members[:2]]))

    async def run(self, world: World) -> None:
        institution = world.institution(self.member)
        require(not institution.has_full_disk)
        await _crash(institution, "node")
        world.network.has_starting_node = True
        await institution.start_node()


class Partition(Action, frozen=True):
    """Some nodes lose their links to the others."""

    members: tuple[str, ...]

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(tuple(sorted(rng.sample(world.members, rng.choice((1, 1, 2))))))

    async def run(self, world: World) -> None:
        world.network.partition(map(world.institution, self.members))

    def sentence(self) -> str:
        return f"A partition separates {' and '.join(self.members)} from the other nodes."


class Heal(Action, frozen=True):
    """The operators restore all links and start every stopped process."""

    weight = 0
    is_interruptible = False

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return bool(world.network.faults) and rng.random() < HEAL_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        require(world.network.faults)
        await world.network.heal()
