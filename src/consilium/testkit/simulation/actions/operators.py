"""An institution requires two operators, and neither its wallet nor one operator can vote for it."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.client.operations.network import governance
from consilium.contracts.people.online_keys import KEY_SETS
from consilium.testkit.simulation.approvals import Operator, declare_operators, operators_of, request_approval
from consilium.testkit.simulation.declarations import NO_ERRORS, Action, Violation, pick, require
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.2
BETWEEN_APPROVALS_S: Final = 3 * 3_600


async def _approve(first: Operator, second: Operator) -> None:
    if await first.approve() or not await second.approve():
        raise Violation(NO_ERRORS, "a request was not performed with exactly its second approval")


class VoteWithTwoOperators(Action, frozen=True):
    """Two operators of {member} approve a proposal hours apart, and withdraw it."""

    is_interruptible = False
    member: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        require(not world.network.faults and not world.network.is_on_old_protocol)
        return cls(pick(rng, world.members))

    async def run(self, world: World) -> None:
        network = world.network
        require(not network.faults and not network.is_on_old_protocol and self.member in world.members)
        institution = world.institution(self.member)
        is_hardened = bool(operators_of(world, institution))
        if not is_hardened:
            require(await institution.session.state(KEY_SETS, institution.identity) is None)
            await declare_operators(world, institution)
        anna, ben = operators_of(world, institution)

        await request_approval(institution, "governance", "allowance", "1")
        if await anna.approve(is_remote=True):
            raise Violation(NO_ERRORS, "one operator made a proposal")
        await network.jump(BETWEEN_APPROVALS_S)
        await _approve(anna, ben)

        proposal_id = (await governance.proposals(institution.session.rpc))[-1].proposal
        await request_approval(institution, "governance", "withdraw", proposal_id.hex())
        await _approve(ben, anna)
        if not is_hardened:
            await request_approval(institution, "operators", "declare", "--none")
            await _approve(anna, ben)
            operators_of(world, institution).clear()
