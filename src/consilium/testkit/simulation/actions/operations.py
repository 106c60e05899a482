"""The operators' procedures, with the commands of the runbook: backups, restores, new keys, and leaving."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Final, Self

from consilium.contracts.network.key_switch import OWN_SPACING_MS, SPACING_MS
from consilium.database.layout import was_created
from consilium.ingest.backlog import backlog_of
from consilium.testkit.simulation.actions.filing import wait_for_batches
from consilium.testkit.simulation.approvals import approve_proposal, resume_after_approvals
from consilium.testkit.simulation.backups import (
    Backups,
    back_up,
    finish_repair,
    renew_backups,
    replace_machines,
)
from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.network import NAMES, RELOAD_S, Institution
from consilium.testkit.simulation.safes import Safes
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.5
RESTORE_CHANCE: Final = 0.25
LEAVERS: Final = ("South", "East")
SUCCESSOR: Final = "North"


class _Procedure(Action, frozen=True):
    """A procedure that operators start only while the network is healthy."""

    is_interruptible = False
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults)
        return cls(pick(rng, cls.candidates(world)))

    @classmethod
    def candidates(cls, world: World) -> list[str]:
        """Return the members that can perform the procedure."""
        return world.members

    async def run(self, world: World) -> None:
        require(not world.network.faults and self.member in self.candidates(world))
        await self.perform(world, world.institution(self.member))

    async def perform(self, world: World, institution: Institution) -> None:
        """Type the procedure's commands."""
        raise NotImplementedError


class BackUp(Action, frozen=True):
    """{member} takes a backup."""

    opening = 1
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, [*world.members, *world.members[:2] * 3]))

    async def run(self, world: World) -> None:
        await back_up(world, world.institution(self.member))


def _restorable_members(world: World) -> list[str]:
    # A restored validator has no vote log, so the others must be a quorum without it.
    members = world.members
    return [name for name in world.state(Backups) if name in members] if len(members) >= len(NAMES) else []


async def _restore(world: World, institution: Institution) -> None:
    await replace_machines(world, [institution])
    await world.network.heal()
    await finish_repair(world)
    await back_up(world, institution)
    world.network.events.add("after a restore")


class Restore(_Procedure, frozen=True):
    """{member} loses its machine and restores its latest backup."""

    @classmethod
    def candidates(cls, world: World) -> list[str]:
        return _restorable_members(world)

    async def perform(self, world: World, institution: Institution) -> None:
        await finish_repair(world)  # A restore may lose the records that have no copy yet.
        await _restore(world, institution)


class Isolate(_Procedure, frozen=True):
    """{member} loses its links to all other nodes, so its gateway queues what it accepts."""

    @classmethod
    def candidates(cls, world: World) -> list[str]:
        return [name for name in _restorable_members(world) if world.institution(name).has_gateway]

    async def perform(self, world: World, institution: Institution) -> None:
        await finish_repair(world)
        world.network.partition([institution])
        world.network.isolated_member = self.member


class RestoreIsolated(Action, frozen=True):
    """{member} loses its machine while it is cut off, and restores its latest backup."""

    weight = 0
    is_interruptible = False
    member: str

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return bool(world.network.isolated_member) and rng.random() < RESTORE_CHANCE

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(world.network.faults == ["partition"])
        return cls(world.network.isolated_member)

    async def run(self, world: World) -> None:
        require(world.network.faults == ["partition"] and world.network.isolated_member == self.member)
        await _restore(world, world.institution(self.member))


class ReplaceNodeKey(_Procedure, frozen=True):
    """{member} replaces its node's key."""

    weight = 0.3

    async def perform(self, world: World, institution: Institution) -> None:
        await world.network.jump(
            max(SPACING_MS, OWN_SPACING_MS) / 1_000
        )  # An earlier replacement must be this old.
        command = partial(run_command, ["node", "new-key", str(institution.folder)])
        await resume_after_approvals(world, institution, command)
        await world.network.settle()
        await renew_backups(world, [institution])


async def _replace_wallet_keys(world: World, institution: Institution) -> None:
    if safe := world.state(Safes).get(institution.name):
        await safe.change_keys("request", "--encryption")
    else:
        await institution.command("keys", "replace")
        institution.reload_wallet()
    await world.network.pause(RELOAD_S)


class ReplaceWalletKeys(_Procedure, frozen=True):
    """{member} replaces its wallet's keys."""

    weight = 0.4

    async def perform(self, world: World, institution: Institution) -> None:
        await _replace_wallet_keys(world, institution)
        await finish_repair(world)
        await renew_backups(world, world.network.members)
        world.network.events.add("after a key renewal")


class RenewPatientKeys(_Procedure, frozen=True):
    """{member} replaces its wallet's keys after a theft, and renews its patients' keys."""

    weight = 0.3

    async def perform(self, world: World, institution: Institution) -> None:
        await _replace_wallet_keys(world, institution)
        renew = partial(institution.command, "keys", "renew-patients", "--yes")
        if proposal := (await resume_after_approvals(world, institution, renew)).get("proposal"):
            await approve_proposal(
                world, proposal, [member for member in world.network.members if member is not institution]
            )
            await world.settle()
            await renew()
        await finish_repair(world)
        await renew_backups(world, world.network.members)
        world.network.events.add("after a key renewal")


class Leave(_Procedure, frozen=True):
    """{member} hands its patients over and leaves the network."""

    weight = 0.15

    @classmethod
    def candidates(cls, world: World) -> list[str]:
        return list(LEAVERS) if len(world.members) == len(world.network.institutions) else []

    async def perform(self, world: World, institution: Institution) -> None:
        # The command refuses to start while a review item is open, or while a chart entry waits for its batch.
        config = institution.config()
        require(not (was_created(config) and backlog_of(config).review.open))
        await wait_for_batches(world)
        successor, handover = world.institution(SUCCESSOR), str(world.network.folder / "handover")
        voters = [member for member in world.network.members if member is not institution]
        options = ("--to", successor.identity.hex(), "--out", handover, "--yes")
        leave = partial(institution.command, "network", "leave", *options)
        if proposal := (await resume_after_approvals(world, institution, partial(leave, "--no-wait"))).get(
            "proposal"
        ):
            await approve_proposal(world, proposal, voters)
            await world.settle()
            leaver = institution.identity.hex()
            await successor.command("keys", "renew-patients", "--of", leaver, "--handover", handover, "--yes")
        removal = (await resume_after_approvals(world, institution, leave))["removal"]
        await finish_repair(world)
        institution.has_left = True  # The node stops following the chain with the last vote.
        await approve_proposal(world, removal, voters)
        await world.network.pause(RELOAD_S)
        await institution.stop()
        await finish_repair(world)
        world.network.events.add("after a member left")
