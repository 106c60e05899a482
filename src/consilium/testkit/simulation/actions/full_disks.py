"""A disk fills up, so that every write to a node's stores or to a member's database fails.

The general checks then show that nothing was acknowledged without being stored, and that no read went unlogged.
"""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final, Self
from unittest.mock import patch

import sqlalchemy as sa

from consilium.database.backends import SqliteBackend
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions import faults
from consilium.testkit.simulation.chains import commit_transaction, expect_one_chain
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.network import HEALTH_POLL, Institution
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
REMAINING_WRITES_MAX: Final = 8
"""A disk accepts a few more writes, so that it can fill up in the middle of a later step."""


async def _limit_databases(world: World) -> None:
    """Make each commit that has changed rows use its member's space, and fail as SQLite does if there is none."""
    commit = SqliteBackend._commit

    def commit_if_space(backend: SqliteBackend, connection: sa.Connection) -> None:
        change_count = connection.connection.total_changes
        has_changes = change_count != connection.info.get("change_count", 0)
        connection.info["change_count"] = change_count
        for member in world.network.members if has_changes else ():
            if backend.path.is_relative_to(member.folder) and not member.database_space.take():
                error = sqlite3.OperationalError("database or disk is full")
                error.sqlite_errorcode = sqlite3.SQLITE_FULL
                raise sa.exc.OperationalError("COMMIT", None, error)
        commit(backend, connection)

    world.stack.enter_context(patch.object(SqliteBackend, "_commit", commit_if_space))


class Fill(Action, frozen=True):
    """The disk of {member}'s {part} has room for only {writes} more writes."""

    weight = 2
    is_interruptible = False
    member: str
    part: str
    writes: int

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        member = pick(rng, [*world.members, *world.members[:2] * 2])
        return cls(
            member, rng.choice(("node", "database")), rng.choice((0, rng.randint(1, REMAINING_WRITES_MAX)))
        )

    async def run(self, world: World) -> None:
        member = world.institution(self.member)
        space = member.disk.space if self.part == "node" else member.database_space
        require(space.remaining_writes is None)
        await world.once(_limit_databases)
        space.remaining_writes = self.writes


class FreeSpace(faults.Heal, frozen=True):
    """The operators free some space and start every stopped process, without any repair."""

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return "full disk" in world.network.faults and super().is_due(world, rng)

    async def run(self, world: World) -> None:
        await super().run(world)
        await commit_transaction(world.network.members[0])
        await expect_one_chain(world.network)
        world.network.events.add("after a full disk")


async def _has_reacted(member: Institution) -> bool:
    if member.has_node and {"vault", "shares"}.issuperset(member.disk.failed_stores):
        with suppress(Refused):  # The node may be stopping.
            return "store.full" in str(await member.rpc.status())
    return not member.has_node


@invariant("step")
async def no_node_ignores_a_failed_write(world: World) -> None:
    """Check that a node stops if it cannot store blocks or votes, and warns if it cannot store records or shares."""
    for member in world.network.members:
        if member.disk.failed_stores and not await HEALTH_POLL.poll(partial(_has_reacted, member)):
            stores = " and ".join(member.disk.failed_stores)
            raise Violation(NOTHING_LOST, f"{member.name}'s node ignores the failed writes to its {stores}")
