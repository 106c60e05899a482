"""The network loses its quorum, either until stopped machines return or until the operators recover it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random
from typing import Final, Self

from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions import faults
from consilium.testkit.simulation.actions.skewed_clocks import SKEWED
from consilium.testkit.simulation.approvals import operators_of
from consilium.testkit.simulation.backups import back_up, finish_repair, renew_backups, replace_machines
from consilium.testkit.simulation.chains import block_hash, commit_transaction, expect_one_chain
from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.declarations import (
    DRAINED,
    NOTHING_LOST,
    ONLY_ALLOWED,
    Action,
    Violation,
    require,
)
from consilium.testkit.simulation.loop import simulated_loop
from consilium.testkit.simulation.network import HEALTH_POLL, Institution
from consilium.testkit.simulation.world import REFUSALS, World

FREQUENCY: Final = 0.15
CLOCK_COMPARISON_S: Final = 5
"""The time in which a node without a quorum compares its clock with those of its peers."""
COMMIT_WAIT_S: Final = 1
"""A network with a quorum commits several blocks in this time."""


async def _expect_halt(survivor: Institution, lost_members: list[Institution]) -> None:
    """Check that a node commits no new transaction, and that it reports the halt."""
    with suppress(*REFUSALS):
        async with asyncio.timeout(COMMIT_WAIT_S):
            await commit_transaction(survivor)
        names = " and ".join(member.name for member in lost_members)
        raise Violation(NOTHING_LOST, f"{survivor.name} committed a transaction without the votes of {names}")
    if (await HEALTH_POLL.poll(survivor.rpc.status, lambda status: not status["healthy"]))["healthy"]:
        raise Violation(DRAINED, f"{survivor.name} reports that it is healthy, although it has no quorum")


async def _recover_at(world: World, member: Institution, *options: str, has_approved: bool = False) -> None:
    """Run `network recover` at a member, once for each of its operators."""
    command = ["network", "recover", str(member.folder), *options]
    if operators := operators_of(world, member):
        await _sign_as_first_operator([*command, *operators[0].wallet_options], has_approved=has_approved)
        command += operators[1].wallet_options
    await run_command(command)


async def _approve_recovery(world: World) -> None:
    """Let all operators approve. If a command tells them to correct a wrong clock, they do so and start again."""
    clock_errors_s = simulated_loop().clock_errors_s
    if clock_errors_s:
        await asyncio.sleep(CLOCK_COMPARISON_S)
    approvers: list[Institution] = []
    try:
        for member in world.network.members:
            await _recover_at(world, member)
            approvers.append(member)
    except Refused as refusal:
        if not clock_errors_s or "correct the wrong clock" not in refusal.detail:
            raise
        clock_errors_s.clear()
        world.network.events.discard(SKEWED)
        await asyncio.sleep(2 * CLOCK_COMPARISON_S)
        for member in world.network.members:
            await _recover_at(world, member, has_approved=member in approvers)


async def _sign_as_first_operator(command: list[str], *, has_approved: bool) -> None:
    """Check that one signature approves nothing.

    The command succeeds only if the network no longer needs it, or if both operators have already approved.
    """
    try:
        recovery = await run_command(command)
    except Refused as refusal:
        if "1 of 2 operators" not in refusal.detail:
            raise
    else:
        if recovery["approved_height"] is not None and not has_approved:
            raise Violation(ONLY_ALLOWED, "one operator approved a recovery")


class _Loss(Action, frozen=True):
    """An incident at two members, which is one more than a network of up to six validators tolerates."""

    is_interruptible = False
    first: str
    second: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(*rng.sample(world.members, 2))

    async def run(self, world: World) -> None:
        require(not world.network.faults)
        lost_members = [world.institution(self.first), world.institution(self.second)]
        survivor = next(member for member in world.network.members if member not in lost_members)
        await self.perform(world, survivor, lost_members)

    async def perform(self, world: World, survivor: Institution, lost_members: list[Institution]) -> None:
        """Cause the incident, and check its effects."""
        raise NotImplementedError


class Halt(_Loss, frozen=True):
    """{first} and {second} lose power, so the network halts."""

    weight = 0.7

    async def perform(self, world: World, survivor: Institution, lost_members: list[Institution]) -> None:
        await asyncio.gather(*(member.kill() for member in lost_members))
        await _expect_halt(survivor, lost_members)
        world.network.events.add("after a halt")


class Resume(faults.Heal, frozen=True):
    """The operators start every stopped machine, and the network commits again."""

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return sum(not member.has_node for member in world.network.members) > 1 and super().is_due(world, rng)

    async def run(self, world: World) -> None:
        await super().run(world)
        await commit_transaction(world.network.members[0])
        await expect_one_chain(world.network)


class Recover(_Loss, frozen=True):
    """{first} and {second} lose their disks and restore their backups, and all operators recover the network."""

    weight = 0.7

    async def perform(self, world: World, survivor: Institution, lost_members: list[Institution]) -> None:
        network = world.network
        await finish_repair(world)
        for member in lost_members:  # A record that is in no backup survives only one lost disk.
            await back_up(world, member)
        await commit_transaction(survivor)
        height = survivor.disk.height
        newest_hash = await block_hash(survivor, height)

        await replace_machines(world, lost_members)
        with network.expecting_progress():
            await asyncio.gather(*(member.start_node() for member in lost_members))
            await _expect_halt(survivor, lost_members)
            await _approve_recovery(world)
            for member in network.members:
                await _recover_at(world, member, "--confirm")
        await network.heal()

        await commit_transaction(lost_members[0])
        await expect_one_chain(network)
        if await block_hash(survivor, height) != newest_hash:
            raise Violation(NOTHING_LOST, f"the recovery replaced block {height}, which {survivor.name} had")
        await finish_repair(world)
        await renew_backups(world, network.members)
        network.events.add("after a quorum recovery")
