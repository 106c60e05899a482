"""Derive an invitee's admission progress from the ledger, and the next proposal to submit.

Proposal ids derive from the invitation's key, so proposing again after a crash is idempotent.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Final, Literal

import msgspec

from consilium.client.rpc.values import Hex16
from consilium.contracts.network import ballot, governance, rules
from consilium.contracts.network.admission import Admit
from consilium.contracts.network.ballot import AddValidator, AdmitMember, Propose, newest_key
from consilium.contracts.people import identity
from consilium.contracts.registry import operation
from consilium.ledger.crypto import Tag
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import VALIDATORS_MAX, ValidatorSet
from consilium.node.membership.invitations.invitee_store import Visitor

ONE_VOTE_FROM: Final = 4
"""The first protocol version in which one vote admits both an institution and its validator."""

_PROPOSAL: Final = Tag("consilium/invitation-proposal/1")

Stage = Literal["invited", "proposing", "voting", "refused", "admitted", "candidate", "validator"]


class Progress(msgspec.Struct, frozen=True):
    """An invitee's admission progress.

    During the vote, `waiting` names the members that have not approved `proposal`. `detail` describes any obstacle.
    """

    stage: Stage
    waiting: Annotated[list[str], msgspec.Meta(max_length=VALIDATORS_MAX)] = []
    needed: int = 0
    proposal: Hex16 | None = None
    detail: str = ""

    @property
    def is_over(self) -> bool:
        """Whether the inviting node has nothing more to do."""
        return self.stage in ("refused", "admitted", "validator")


@dataclass(frozen=True, slots=True)
class Ledger:
    """The ledger data that determines progress: the newest state, its block time, and the current validators."""

    state: StateReader
    tip_ms: int
    validators: ValidatorSet
    names: Mapping[bytes, str]
    """Node names by key."""


def progress(visitor: Visitor, ledger: Ledger) -> tuple[Progress, Operation | None]:
    """Return an invitee's progress, and the operation to submit next, if any."""
    admission = visitor.admission()
    if visitor.arrival is None or admission is None:
        return Progress("invited"), None
    state, card = ledger.state, visitor.arrival.card
    current = governance.next_validators(state, ledger.validators)
    key = bytes(card.node_key)
    is_member = identity.IDENTITIES.get(state, card.institution) is not None
    if visitor.node == "observer" and is_member:
        return Progress("admitted"), None
    if newest_key(state, key) in current:
        return Progress("validator"), None
    if any(one.key == key and ledger.tip_ms < one.expires_ms for one in ballot.candidates(state)):
        return Progress("candidate"), None
    if is_member:
        identifier = proposal_id(visitor, "validator")
        wanted = operation("governance.propose", Propose(identifier, AddValidator(key, card.institution)))
    elif rules.shared_version(state, ledger.tip_ms) >= ONE_VOTE_FROM:
        identifier = proposal_id(visitor, "member")
        member = AdmitMember(visitor.name, admission, None if visitor.node == "observer" else key)
        wanted = operation("governance.admit", Admit(identifier, member))
    else:
        identifier = proposal_id(visitor, "institution")
        wanted = operation("governance.propose", Propose(identifier, admission))
    known = ballot.PROPOSALS.get(state, identifier)
    if known is None:
        return Progress("proposing", proposal=Hex16(identifier)), wanted
    if known.outcome == "open" and ledger.tip_ms < known.expires_ms:
        return _voting(known, identifier, current, ledger), None
    told = {"open": "the proposal has lapsed", "accepted": "its time as a candidate is over"}
    return Progress(
        "refused",
        proposal=Hex16(identifier),
        detail=told.get(known.outcome, f"the proposal was {known.outcome}"),
    ), None


def describe_progress(told: Progress) -> str:
    """Format an invitee's progress for display."""
    if told.stage == "voting":
        votes = "1 more vote" if told.needed == 1 else f"{told.needed} more votes"
        return f"waits for {votes}, of {', '.join(told.waiting)}"
    sentences = {
        "invited": "its card has not come yet",
        "proposing": "the inviting institution is about to propose it",
        "refused": "not admitted",
        "admitted": "admitted",
        "candidate": "admitted; its node votes as soon as it has caught up",
        "validator": "its node is a validator",
    }
    said = sentences[told.stage]
    return f"{said}: {told.detail}" if told.detail else said


def proposal_id(visitor: Visitor, what: str) -> bytes:
    """Derive the 16-byte id of an invitation's proposal."""
    return _PROPOSAL.digest(bytes(visitor.key) + what.encode())[:16]


def _voting(known: ballot.Proposal, identifier: bytes, current: ValidatorSet, ledger: Ledger) -> Progress:
    away = [one for one in current.validators if one.institution not in known.approvals]
    names = [ledger.names.get(one.key) or f"institution {one.institution.hex()}" for one in away]
    needed = governance.needed(known.change, current, ledger.state, 0)
    missing = needed - (len(current.validators) - len(away))
    return Progress("voting", sorted({*names}), missing, Hex16(identifier))
