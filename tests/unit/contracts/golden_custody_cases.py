"""Golden cases of the custody contract, and the operations that its tests share."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from consilium.contracts.custody import resharing
from consilium.contracts.custody.resharing import Confirmation, Leave, NewSharing, NoteRemoval, Reshare, Terms
from consilium.contracts.network import ballot
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.state import Overlay
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, ContractHarness

SENSITIVE = w.compartment_of(PETRA, 1)


def resharing_of(
    world: ContractHarness,
    compartment: bytes,
    custodians: Sequence[w.Actor],
    *,
    threshold: int = 2,
    signers: Sequence[w.Actor] | None = None,
    passed_over: w.Actor | None = None,
    point: bytes | None = None,
    valid_ms: int = 60_000,
    epoch: int = 0,
) -> Reshare:
    known = records.EPOCHS.get(world.state, compartment, records.epoch_bytes(epoch))
    generation = sharings.generation(world.state, compartment, epoch) + 1
    points = [point or known.point, *(w.some_point(f"{generation}/{at}") for at in range(1, threshold))]
    new = [NewSharing(compartment, epoch, generation, points)]
    terms = Terms([one.id for one in custodians], passed_over and passed_over.id, world.time_ms + valid_ms)
    digest = resharing.confirmation_digest(world.chain_id, terms, new)
    signing = custodians if signers is None else signers
    return Reshare(
        terms, new, [Confirmation(one.id, one.key.public, one.key.sign(digest)) for one in signing]
    )


def retire(world: ContractHarness, who: w.Actor) -> NoteRemoval:
    state = Overlay(world.state)
    ballot.RETIRED.put(state, ballot.Retired(who.id, 1), who.key.public)
    world.state.apply(state.changes())
    return NoteRemoval(who.key.public)


def _refresh(**more: object) -> Callable[[ContractHarness], tuple[bytes, codec.Wire]]:
    return lambda world: (NORTH.id, resharing_of(world, SENSITIVE, [NORTH, SOUTH], **more))


CASES = {
    "custody.reshare": [
        ("the same custodians", _refresh()),
        ("one confirmation", _refresh(signers=[NORTH])),
        ("a lower threshold", _refresh(threshold=1)),
        ("another public key", _refresh(point=w.some_point("other"))),
        ("too late", _refresh(valid_ms=0)),
    ],
    "custody.leave": [
        ("an institution", lambda world: (SOUTH.id, Leave(True))),
        ("a patient", lambda world: (PETRA.id, Leave(True))),
    ],
    "custody.note_removal": [
        ("a removed validator", lambda world: (NORTH.id, retire(world, SOUTH))),
        ("a current validator", lambda world: (SOUTH.id, NoteRemoval(NORTH.key.public))),
    ],
}
