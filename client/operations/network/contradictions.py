"""Validators that contradicted themselves: what the ledger has as evidence, and what the institutions made of it.

The node's word is not taken for it: the two signatures of each contradiction are verified again, by whoever asks.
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
    """One proved fault: `institution` runs the validator, `removed_height` is from where on it votes no more (None: it
    votes still), `removal` the newest proposal to remove it that was made since, and how that stands."""

    fault: ProvedFault
    institution: bytes
    removed_height: int | None
    removal: ProposalLine | None
    removal_standing: str

    @property
    def kind(self) -> str:
        """What was signed twice: `prepare`, `seal` or `view change`."""
        return KINDS[VoteKind(self.fault.evidence.kind)]

    @property
    def standing(self) -> str:
        """What was done about it: `removed`, `removal open` (or `rejected`, `lapsed`, `accepted`), `not acted upon`."""
        if self.removed_height is not None:
            return "removed"
        return "not acted upon" if self.removal is None else f"removal {self.removal_standing}"

    @property
    def words(self) -> str:
        """Who contradicted itself, where, and by what, as a sentence."""
        said = self.fault.evidence
        place = f"at height {said.height}, view {said.view}"
        who = f"validator {said.validator.hex()} of institution {self.institution.hex()}"
        first, second = said.first.hex()[:16], said.second.hex()[:16]
        match VoteKind(said.kind):
            case VoteKind.PREPARE:
                return f"{who} prepared two blocks {place}: {first}… and {second}…"
            case VoteKind.COMMIT:
                return f"{who} sealed two blocks {place}: {first}… and {second}…"
            case VoteKind.VIEW_CHANGE:
                went = f"when it went to view {said.view} at height {said.height}"
                return f"{who} claimed two things {went}: {first}… and {second}…"


async def contradictions(rpc: RpcClient, chain_id: bytes, time_ms: int) -> list[Contradiction]:
    """All that are on the ledger, in the order they were reported. `time_ms` is the block time to judge proposals by.

    Raises Refused `evidence.invalid` where the node shows one that proves nothing, `chain.*` where it lacks events.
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
    """One, or None where no header has certified it yet."""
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
    """The key that a validator has by now, as `ballot.newest_key`, and from where on it votes no more, if so."""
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
