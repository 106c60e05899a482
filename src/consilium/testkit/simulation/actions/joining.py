"""A fifth institution is admitted, catches up with the chain, votes, and treats patients."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Final, Self

from consilium.config.addresses import GENESIS_FILE
from consilium.config.layout import CARD_FILE
from consilium.runtime.files import load_node_public_key
from consilium.runtime.retry import Retry
from consilium.testkit.simulation.actions import people
from consilium.testkit.simulation.approvals import decide
from consilium.testkit.simulation.attempts import Procedure
from consilium.testkit.simulation.chains import commit_transaction, expect_one_chain
from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.declarations import DRAINED, Violation, require
from consilium.testkit.simulation.model import CLINICIANS
from consilium.testkit.simulation.network import FIRST_PORT, NAMES, NEWCOMER
from consilium.testkit.simulation.transport import HOST
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15
JOINING_CHANCE: Final = 0.08
READY_POLL: Final = Retry(first_s=0.1, max_s=1.0, within_s=30.0)


async def _admit(world: World) -> Path:
    """Create the new member's folder, and let the members admit the institution. Return the folder."""
    network, port = world.network, FIRST_PORT + 2 * len(NAMES)
    folder, application = network.folder / "newcomer", str(network.folder / "newcomer.application")
    addresses = ("--address", f"{HOST}:{port}", "--listen", f"{HOST}:{port}", "--rpc", f"{HOST}:{port + 1}")
    await run_command(["node", "init", str(folder), "--name", NEWCOMER, *addresses, "--generate-passphrase"])
    cards = [str(member.folder / CARD_FILE) for member in network.members]
    genesis = str(network.members[0].folder / GENESIS_FILE)
    await run_command(["node", "join", str(folder), "--genesis", genesis, "--newcomer", *cards])
    await run_command(["governance", "apply", str(folder), "--out", application])
    await decide(world, "--admit", application)
    return folder


class Join(Procedure, frozen=True):
    """The members admit the hospital Central, whose node catches up and votes."""

    opening = 0

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return cls.is_possible(world) and rng.random() < JOINING_CHANCE

    @classmethod
    def is_possible(cls, world: World) -> bool:
        return NEWCOMER not in world.network.institutions

    async def perform(self, world: World) -> None:
        network, folder = world.network, await _admit(world)
        await decide(world, "--add-validator", str(folder / CARD_FILE))
        newcomer = await network.add_newcomer(folder, world.stack)
        world.identities[NEWCOMER] = newcomer.identity
        await network.heal()

        async def is_validator() -> bool:
            return len((await newcomer.rpc.status())["validators"]) == len(network.members)

        # A node is healthy before it has announced that it is ready to vote.
        if not await READY_POLL.poll(is_validator):
            raise Violation(DRAINED, f"{NEWCOMER} did not become a validator")
        newcomer_key = load_node_public_key(newcomer.config().key_path)

        async def has_spread_address() -> bool:
            return all(
                any(peer.key == newcomer_key for peer in member.config().p2p.peers)
                for member in network.members
                if member is not newcomer
            )

        if not await READY_POLL.poll(has_spread_address):
            raise Violation(DRAINED, f"a member did not learn the address of {NEWCOMER}")
        await expect_one_chain(network)
        # Without one founder, the network can commit a block only if the new member votes.
        await require(network.members[-2].node).stop()
        with network.expecting_progress():
            await commit_transaction(newcomer)
        await network.heal()
        network.events.add("after a member joined")


def _lacks(world: World, names: list[str]) -> bool:
    """Return whether the new member has joined, and none of these people belongs to it."""
    return NEWCOMER in world.members and all(world.person(name).institution != NEWCOMER for name in names)


class Hire(people.Hire, frozen=True):
    """{employer} hires its first clinician, {name}."""

    weight = 0
    opening = 0

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not world.network.faults and _lacks(world, people.clinicians(world))

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(people.unused_name(world, CLINICIANS), NEWCOMER)


class Enrol(people.Enrol, frozen=True):
    """{hospital} enrols its first patient, {name}."""

    weight = 0
    opening = 0

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return not world.network.faults and _lacks(world, world.model.patients)

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(people.unused_name(world, people.PATIENTS), NEWCOMER)
