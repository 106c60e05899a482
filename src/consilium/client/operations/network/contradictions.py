"""List the ledger's evidence of validator equivocation and the members' response to it.

The client verifies both signatures of each piece of evidence itself and does not trust the node.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.client.events import events_of
from consilium.client.operations.network.governance import ProposalLine, proposals
from consilium.client.rpc import RpcClient
from consilium.consensus.evidence import VoteKind, verify_evidence
from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import (
    FaultProved,
    ProvedFault,
    RemoveValidator,
)
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

KINDS: Final = {VoteKind.PREPARE: "prepare", VoteKind.COMMIT: "seal", VoteKind.VIEW_CHANGE: "view change"}


@dataclass(frozen=True, slots=True)
class Contradiction:
    """A proven equivocation by a validator of `institution`.

    `removed_height` is the height from which it no longer votes, or None. `removal` is the newest proposal to
    remove it, and `removal_standing` is that proposal's status.
    """

    fault: ProvedFault
    institution: bytes
    removed_height: int | None
    removal: ProposalLine | None
    removal_standing: str

    @property
    def kind(self) -> str:
        """The kind of vote that was signed twice: `prepare`, `seal` (commit) or `view change`."""
        return KINDS[VoteKind(self.fault.evidence.kind)]

    @property
    def standing(self) -> str:
        """The response so far: `removed`, `removal open` (or `rejected`, `lapsed`, `accepted`), or `not acted upon`."""
        if self.removed_height is not None:
            return "removed"
        return "not acted upon" if self.removal is None else f"removal {self.removal_standing}"

    @property
    def words(self) -> str:
        """A sentence that describes the validator and its conflicting votes."""
        said = self.fault.evidence
        place = f"at height {said.height}, view {said.view}"
        who = f"validator {said.validator.hex()} of institution {self.institution.hex()}"
        first, second = said.first.hex()[:16], said.second.hex()[:16]
        match VoteKind(said.kind):
            case VoteKind.PREPARE:
                return f"{who} prepared two blocks {place}: {first}… and {second}…"
            case VoteKind.COMMIT:
                return f"{who} signed commits for two blocks {place}: {first}… and {second}…"
            case VoteKind.VIEW_CHANGE:
                went = f"for view {said.view} at height {said.height}"
                return f"{who} sent two conflicting view changes {went}: {first}… and {second}…"


async def contradictions(rpc: RpcClient, chain_id: bytes, time_ms: int) -> list[Contradiction]:
    """Return all equivocation evidence on the ledger in reporting order.

    Args:
        rpc: The client for a node.
        chain_id: The network's 32-byte id.
        time_ms: The block time at which proposal status is evaluated, in milliseconds since 1970.

    Returns:
        The verified evidence, each with the latest proposal to remove the validator, if any.

    Raises:
        Refused: `evidence.invalid` if the node returns invalid evidence, or `chain.*` if it lacks events.
    """
    removals = [one for one in await proposals(rpc) if isinstance(one.value.change, RemoveValidator)]
    found: list[Contradiction] = []
    async for item in events_of(rpc, [ballot.EVIDENCE.name], None):
        one = await _read(rpc, chain_id, item.event, removals, time_ms)
        if one is not None:
            found.append(one)
    return found


async def _read(
    rpc: RpcClient, chain_id: bytes, event: Event, removals: list[ProposalLine], time_ms: int
) -> Contradiction | None:
    """Load and verify the evidence of one event, or return None if it is not yet certified."""
    told = codec.decode(event.data, FaultProved, EVENT_BYTES_MAX)
    place = (told.key, told.height.to_bytes(8, "big"), bytes((told.fault_kind,)))
    raw, _ = await rpc.state(ballot.PROVED_FAULTS.key(*place))
    if raw is None:
        return None
    fault = ballot.PROVED_FAULTS.decode(raw)
    verify_evidence(fault.evidence, chain_id)
    newest, removed_height = await _stands(rpc, told.key)
    of_key = [one for one in removals if getattr(one.value.change, "key", None) in (told.key, newest)]
    removal = of_key[-1] if of_key else None
    standing = "" if removal is None else removal.standing(time_ms)
    return Contradiction(fault, event.subjects[0], removed_height, removal, standing)


async def _stands(rpc: RpcClient, key: bytes) -> tuple[bytes, int | None]:
    """Return a validator's current key (like `ballot.newest_key`) and its removal height, if any."""
    retired, _ = await rpc.state(ballot.RETIRED.key(key))
    if retired is None:
        return key, None
    replaced, _ = await rpc.state(ballot.REPLACED.key(key))
    if replaced is not None:
        origin, _ = await rpc.state(ballot.REPLACED.key(ballot.REPLACED.decode(replaced).first))
        newest = key if origin is None else ballot.REPLACED.decode(origin).newest
        if newest != key:
            return await _stands(rpc, newest)
    return key, ballot.RETIRED.decode(retired).height
