"""A network that begins on protocol version 6, and upgrades through version 8 to the newest."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.network import rules
from consilium.contracts.kernel.switches import CARE_VERSION_MIN
from consilium.contracts.network.rules import POWERS_VERSION_MIN, SHARED
from consilium.testkit.simulation.approvals import vote
from consilium.testkit.simulation.chains import expect_one_chain
from consilium.testkit.simulation.declarations import NO_ERRORS, Action, Violation, require
from consilium.testkit.simulation.network import NEWEST_PROTOCOL
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
UPGRADE_CHANCE: Final = 0.08
NOTICE_S: Final = 3_600
REPORT_S: Final = 10
"""The time in which the nodes report that they support a version."""


class BeginOnOldProtocol(Action, frozen=True):
    """The network was founded on an earlier protocol version."""

    is_preparation = True
    weight = 0
    opening = 1
    founding_protocol = POWERS_VERSION_MIN - 1

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls()

    async def run(self, world: World) -> None:
        """Do nothing, because the runner has already used `founding_protocol`."""


async def _expect_version(world: World, version: int) -> None:
    for member in world.network.members:
        if (actual_version := await rules.shared_version(member.session)) != version:
            raise Violation(
                NO_ERRORS, f"{member.name} has protocol version {actual_version} instead of {version}"
            )


class Upgrade(Action, frozen=True):
    """The members vote for protocol version {version}, and it takes effect."""

    weight = 0
    is_interruptible = False
    version: int = NEWEST_PROTOCOL

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        network = world.network
        return network.protocol < NEWEST_PROTOCOL and not network.faults and rng.random() < UPGRADE_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        next_version = world.network.protocol + 1
        return cls(rng.randint(next_version, max(next_version, CARE_VERSION_MIN)))

    async def run(self, world: World) -> None:
        network = world.network
        require(network.protocol < self.version and not network.faults)
        proposer, *voters = network.members
        switch = ("switch", SHARED, "--version", str(self.version))
        await vote(world, proposer, *switch, "--from", f"{NOTICE_S}s")
        for voter in voters:
            await vote(world, voter, *switch)
        await network.pause(REPORT_S)
        await _expect_version(world, network.protocol)
        await network.jump(2 * NOTICE_S)
        await expect_one_chain(network)
        await _expect_version(world, self.version)
        network.protocol = self.version
        network.events.add(f"after the upgrade to version {self.version}")
