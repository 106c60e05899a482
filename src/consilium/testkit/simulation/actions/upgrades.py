"""A network that begins on protocol version 6, and votes for the newest."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.network import rules
from consilium.contracts.network.rules import POWERS_VERSION_MIN, SHARED
from consilium.testkit.simulation.declarations import NO_ERRORS, Action, Violation, require
from consilium.testkit.simulation.network import NEWEST_PROTOCOL
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
UPGRADE_CHANCE: Final = 0.05
NOTICE_S: Final = 3_600


class BeginOnOldProtocol(Action, frozen=True):
    """The network was founded on an earlier protocol version."""

    weight = 0
    opening = 1
    founding_protocol = POWERS_VERSION_MIN - 1

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        """Do nothing, because the runner has already used `founding_protocol`."""


class Upgrade(Action, frozen=True):
    """The members vote for the newest protocol version, and it takes effect."""

    weight = 0
    is_interruptible = False

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return world.network.is_on_old_protocol and not world.network.faults and rng.random() < UPGRADE_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        network = world.network
        require(network.is_on_old_protocol and not network.faults)
        from_ms = world.model.now_ms() + NOTICE_S * 1_000
        for member in network.members:
            await rules.switch(member.session, SHARED, NEWEST_PROTOCOL, from_ms)
            await world.settle()
        await network.pause(10)  # The nodes report that they support the version.
        await network.jump(2 * NOTICE_S)
        await world.settle()
        if await rules.shared_version(network.members[0].session) != NEWEST_PROTOCOL:
            raise Violation(NO_ERRORS, "the upgrade did not take effect")
        network.is_on_old_protocol = False
        network.events.add("after an upgrade")
