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
        """The members' response to the evidence so far.

        It is `removed`, `removal open` (or `rejected`, `lapsed`, `accepted`), or `not acted upon`.
        """
        if self.removed_height is not None:
            return "removed"
        return "not acted upon" if self.removal is None else f"removal {self.removal_standing}"

    @property
    def words(self) -> str:
        """A sentence that describes the validator and its conflicting votes."""
        evidence = self.fault.evidence
        position_text = f"at height {evidence.height}, view {evidence.view}"
        validator_text = f"validator {evidence.validator.hex()} of institution {self.institution.hex()}"
        first_hash, second_hash = evidence.first.hex()[:16], evidence.second.hex()[:16]
        match VoteKind(evidence.kind):
            case VoteKind.PREPARE:
                return (
                    f"{validator_text} prepared two blocks {position_text}: {first_hash}… and {second_hash}…"
                )
            case VoteKind.COMMIT:
                return (
                    f"{validator_text} signed commits for two blocks {position_text}: "
                    f"{first_hash}… and {second_hash}…"
                )
            case VoteKind.VIEW_CHANGE:
                view_text = f"for view {evidence.view} at height {evidence.height}"
                return (
                    f"{validator_text} sent two conflicting view changes {view_text}: "
                    f"{first_hash}… and {second_hash}…"
                )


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
    removals = [
        proposal for proposal in await proposals(rpc) if isinstance(proposal.value.change, RemoveValidator)
    ]
    equivocations: list[Contradiction] = []
    async for event_entry in events_of(rpc, [ballot.EVIDENCE.name], None):
        equivocation = await _load_evidence(rpc, chain_id, event_entry.event, removals, time_ms)
        if equivocation is not None:
            equivocations.append(equivocation)
    return equivocations


async def _load_evidence(
    rpc: RpcClient, chain_id: bytes, event: Event, removals: list[ProposalLine], time_ms: int
) -> Contradiction | None:
    """Load and verify the evidence of one event, or return None if it is not yet certified."""
    fault_event = codec.decode(event.data, FaultProved, EVENT_BYTES_MAX)
    key_parts = (fault_event.key, fault_event.height.to_bytes(8, "big"), bytes((fault_event.fault_kind,)))
    raw, _ = await rpc.state(ballot.PROVED_FAULTS.key(*key_parts))
    if raw is None:
        return None
    fault = ballot.PROVED_FAULTS.decode(raw)
    verify_evidence(fault.evidence, chain_id)
    newest_key, removed_height = await _validator_status(rpc, fault_event.key)
    key_removals = [
        proposal
        for proposal in removals
        if getattr(proposal.value.change, "key", None) in (fault_event.key, newest_key)
    ]
    removal = key_removals[-1] if key_removals else None
    removal_status = "" if removal is None else removal.standing(time_ms)
    return Contradiction(fault, event.subjects[0], removed_height, removal, removal_status)


async def _validator_status(rpc: RpcClient, validator_key: bytes) -> tuple[bytes, int | None]:
    """Return a validator's current key (like `ballot.newest_key`) and its removal height, if any."""
    raw_retirement, _ = await rpc.state(ballot.RETIRED.key(validator_key))
    if raw_retirement is None:
        return validator_key, None
    raw_replacement, _ = await rpc.state(ballot.REPLACED.key(validator_key))
    if raw_replacement is not None:
        raw_origin, _ = await rpc.state(ballot.REPLACED.key(ballot.REPLACED.decode(raw_replacement).first))
        newest_key = validator_key if raw_origin is None else ballot.REPLACED.decode(raw_origin).newest
        if newest_key != validator_key:
            return await _validator_status(rpc, newest_key)
    return validator_key, ballot.RETIRED.decode(raw_retirement).height
