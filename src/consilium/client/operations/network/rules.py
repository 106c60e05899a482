"""Query and upgrade the network's protocol version and application contract versions.

Proposals are certified before these functions return, so the next approver sees them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.kernel import settings
from consilium.contracts.network import rules
from consilium.contracts.network.ballot import ChangeSettings, Proposal, Propose, VoteCounted
from consilium.contracts.network.rules import Rules, Switch, SwitchChanged, Switched, SwitchRules
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.ledger.state import StateReader

FIRST_RELEASE_VERSION: Final = 1
"""The protocol version of first-release networks, which must vote to enable upgrades first."""


@dataclass(frozen=True, slots=True)
class Overview:
    """The active, scheduled and lapsed contract versions at a block time, as the node reports them."""

    time_ms: int
    in_force: tuple[Rules, ...]
    waiting: list[Switch]
    lapsed: list[Switched]
    vote: Proposal | None
    """The vote with which a first-release network enables upgrades, if there was one."""

    @property
    def can_switch(self) -> bool:
        """Whether the network has enabled upgrades."""
        return Rules(rules.SHARED, FIRST_RELEASE_VERSION) not in self.in_force


async def shared_version(session: Session) -> int:
    """Return the protocol version (the version of the shared contracts) that the network runs.

    Returns:
        The version in force at the time of the newest block.
    """
    time_ms = await session.tip_ms()
    return await CertifiedState(session.rpc).judge(lambda state: rules.shared_version(state, time_ms))


async def contract_version(session: Session, name: str, time_ms: int | None = None) -> int:
    """Return the version of an application's contract that the network runs.

    Args:
        name: The application's name.
        time_ms: A block time, in milliseconds since 1970. The default is the time of the newest block.

    Returns:
        The version in force at that time, or 0 if none was. The ledger may no longer list a superseded version.
    """
    at_ms = await session.tip_ms() if time_ms is None else time_ms
    active_rules = await CertifiedState(session.rpc).judge(lambda state: rules.in_force(state, at_ms))
    return next((contract_rules.version for contract_rules in active_rules if contract_rules.name == name), 0)


async def overview(rpc: RpcClient) -> Overview:
    """Return the active contract versions and the scheduled and recently lapsed upgrades.

    Args:
        rpc: The client for a node.

    Returns:
        The versions and upgrades as of the newest block's time.
    """
    time_ms = int((await rpc.status())["tip_time_ms"])

    def read_overview(state: StateReader) -> Overview:
        last_vote = rules.last_vote(state)
        return Overview(
            time_ms,
            rules.in_force(state, time_ms),
            rules.waiting(state, time_ms),
            [past_upgrade for past_upgrade in rules.past(state, time_ms) if not past_upgrade.is_due],
            None if last_vote is None else last_vote[1],
        )

    return await CertifiedState(rpc).judge(read_overview)


async def agree(session: Session) -> VoteCounted:
    """Propose to enable upgrades on a first-release network, or approve an open proposal to do so.

    Returns:
        The proposal's vote count.

    Raises:
        Refused: `rules.in_force_already`, `rules.other_settings`, `governance.*`, `identity.bad_proof`,
            `identity.not_an_institution`, and as `Session.submit`.
    """
    if (await overview(session.rpc)).can_switch:
        raise Refused("rules.in_force_already", rules.SHARED)
    time_ms = await session.tip_ms()
    last_vote, current_settings = await CertifiedState(session.rpc).judge(
        lambda state: (rules.last_vote(state), settings.current(state))
    )
    change = ChangeSettings(current_settings)
    if last_vote is not None and last_vote[1].outcome == "open" and time_ms < last_vote[1].expires_ms:
        if last_vote[1].change != change:
            raise Refused("rules.other_settings")
        return await governance.vote(session, rules.first_vote(last_vote[0]))
    proposal_id = rules.first_vote(0 if last_vote is None else last_vote[0] + 1)
    try:
        committed = await session.act("governance.propose", Propose(proposal_id, change), certified=True)
    except Refused as refusal:
        if refusal.code != "governance.proposal_taken":
            raise
        return await agree(session)  # another institution proposed it a moment ago: approve that
    return codec.decode(committed.leaf.results[0], VoteCounted, RESULT_BYTES_MAX)


async def switch(session: Session, name: str, version: int, from_ms: int) -> SwitchChanged:
    """Propose or approve activating a contract version.

    Args:
        name: The name of the application or the shared contracts.
        version: The version to activate. Version 0 deactivates the application.
        from_ms: The block time of activation, in milliseconds since 1970.

    Returns:
        The proposal's status.

    Raises:
        Refused: `rules.too_many`, `governance.no_validator`, `rules.bad_time`, `rules.no_way_back`,
            `rules.in_force_already`, `rules.other_time`, `rules.approved_already`, and as `Session.submit`.
    """
    committed = await session.act("rules.switch", SwitchRules(name, version, from_ms), certified=True)
    return codec.decode(committed.leaf.results[0], SwitchChanged, RESULT_BYTES_MAX)
