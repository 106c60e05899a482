"""How a member votes and changes its keys, whether or not it requires the approval of two operators."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from consilium.client import wallet as wallets
from consilium.client.operations.network import governance, operators
from consilium.client.rpc import Committed
from consilium.client.wallet import Wallet
from consilium.contracts.network.operators import APPROVAL_NEEDED
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, write_atomically
from consilium.testkit.simulation.declarations import DRAINED, NO_ERRORS, Violation
from consilium.testkit.simulation.network import Institution
from consilium.testkit.simulation.world import World

PASSPHRASE: Final = "an operator's passphrase"
CHEAP: Final = wallets.Cost(1, 8 * 1024)
REQUESTS_MAX: Final = 3
"""The number of approvals that one command may ask for."""


class Operator:
    """A person with an operator's wallet, who types the commands."""

    def __init__(self, world: World, institution: Institution, name: str) -> None:
        self._world, self._institution = world, institution
        path = world.network.folder / f"{institution.name}-{name}-{world.model.now_ms()}"
        wallet_file, passphrase_file = path.with_suffix(".wallet"), path.with_suffix(".passphrase")
        wallet = Wallet.create(name)
        self.key = wallet.signing
        wallets.save(wallet, wallet_file, PASSPHRASE, CHEAP)
        write_atomically(passphrase_file, PASSPHRASE.encode(), SECRET_MODE)
        self.wallet_options: tuple[str, ...] = (
            "--wallet",
            str(wallet_file),
            "--passphrase-file",
            str(passphrase_file),
        )
        self._institution_option = ("--institution", institution.identity.hex())
        self._statement_file = path.with_suffix(".statement")
        self.acceptance_file = str(path.with_suffix(".json"))

    async def accept(self) -> None:
        """Write the acceptance file."""
        await self._run(
            "accept", *self._institution_option, *self.wallet_options, "--out", self.acceptance_file
        )

    async def approve(self, *, is_remote: bool = False) -> bool:
        """Approve the newest request, and return whether that performed it."""
        request_id = (await self._run("list", *self._institution_option))["requests"][-1]["request"]
        if not is_remote:
            return bool((await self._run("approve", request_id, *self.wallet_options))["performed"])
        self._statement_file.unlink(missing_ok=True)
        file = str(self._statement_file)
        await self._run("sign", request_id, *self._institution_option, *self.wallet_options, "--out", file)
        return bool((await self._run("submit", file))["performed"])

    async def _run(self, *words: str) -> Any:
        await self._world.network.settle()
        return await self._institution.command("operators", *words)


class _Operators(dict[str, list[Operator]]):
    """The declared operators of each member."""


def operators_of(world: World, member: Institution) -> list[Operator]:
    """Return the model's list of a member's operators, which is empty if the member needs no approvals."""
    return world.state(_Operators).setdefault(member.name, [])


async def declare_operators(world: World, member: Institution) -> None:
    """Make a member require the approval of two new operators."""
    anna, ben = Operator(world, member, "anna"), Operator(world, member, "ben")
    await anna.accept()
    await ben.accept()
    await member.command("operators", "declare", "--add", anna.acceptance_file, "--add", ben.acceptance_file)
    operators_of(world, member).extend((anna, ben))


async def request_approval(member: Institution, *words: str) -> None:
    """Run a command that must not take effect without the operators."""
    try:
        await member.command(*words)
    except Refused as refusal:
        if refusal.code != APPROVAL_NEEDED:
            raise
    else:
        raise Violation(NO_ERRORS, f"`{' '.join(words)}` took effect without two operators")


async def approve(world: World, member: Institution) -> Committed:
    """Let both operators approve the member's newest request, and return the transaction that performs it."""
    await world.network.settle()
    request = (await operators.requests(member.session, member.identity))[-1]
    for operator in operators_of(world, member):
        statement = await operators.sign(member.session, member.identity, request.operation, operator.key)
        committed = await operators.submit(member.session, statement)
    if not operators.outcome(committed)[1]:
        raise Violation(NO_ERRORS, "a request was not performed with its second approval")
    return committed


async def resume_after_approvals(
    world: World, member: Institution, command: Callable[[], Awaitable[Any]]
) -> Any:
    """Run a command that is safe to repeat until it needs no further approval, and return its output."""
    for _ in range(REQUESTS_MAX):
        try:
            return await command()
        except Refused as refusal:
            if refusal.code != APPROVAL_NEEDED or not operators_of(world, member):
                raise
        await approve(world, member)
    return await command()


async def vote(world: World, member: Institution, *words: str) -> None:
    """Run a `governance` command that casts one vote, and wait until every node shows it."""
    if operators_of(world, member):
        await request_approval(member, "governance", *words)
        await approve(world, member)
    else:
        await member.command("governance", *words)
    await world.network.settle()


async def open_proposals(world: World, member: Institution) -> list[str]:
    """Return the ids of the proposals that still wait for votes."""
    lines, now_ms = await governance.proposals(member.rpc), world.model.now_ms()
    return [line.proposal.hex() for line in lines if line.standing(now_ms) == "open"]


async def approve_proposal(world: World, proposal: str, voters: Iterable[Institution]) -> None:
    """Let members approve a proposal until it is accepted."""
    await world.settle()
    for voter in voters:
        await vote(world, voter, "vote", proposal)
        if proposal not in await open_proposals(world, voter):
            return
    raise Violation(DRAINED, "a proposal is still open although all members have approved it")


async def decide(world: World, *options: str) -> None:
    """Let one member run `governance propose` with these options, and let the others approve."""
    proposer, *voters = world.network.members
    earlier_proposals = await open_proposals(world, proposer)
    await vote(world, proposer, "propose", *options, "--yes")
    (proposal,) = (
        proposal for proposal in await open_proposals(world, proposer) if proposal not in earlier_proposals
    )
    await approve_proposal(world, proposal, voters)
