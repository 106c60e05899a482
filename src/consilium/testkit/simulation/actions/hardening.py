"""Every member requires two operators, and adopts an offline key with one online key for each use.

The other actions of the story then show that each feature works for such a member. An action that votes must use
the module `approvals`.
"""

from __future__ import annotations

from random import Random
from typing import Final

from consilium.testkit.simulation.approvals import declare_operators
from consilium.testkit.simulation.attempts import Procedure
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.safes import GRACE_S, KeyRenewal, Safe, Safes, finish_key_change
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15


def _unprotected_members(world: World) -> list[Institution]:
    return [member for member in world.network.members if member.name not in world.state(Safes)]


class HardenMembers(Procedure, frozen=True):
    """Every member without an offline key declares two operators and adopts one, and its earlier key expires."""

    @classmethod
    def is_due(cls, world: World, rng: Random) -> bool:
        return cls.is_possible(world)

    @classmethod
    def is_possible(cls, world: World) -> bool:
        return bool(_unprotected_members(world)) and not world.network.is_on_old_protocol

    async def perform(self, world: World) -> None:
        members = _unprotected_members(world)
        for member in members:
            await declare_operators(world, member)
            await Safe(world, member).adopt()
        await finish_key_change(world, members)
        await world.network.jump(GRACE_S)
        world.network.events.add("with hardened members")


class RenewAllKeys(KeyRenewal, frozen=True):
    """Every member adds new online keys before the current ones expire."""
