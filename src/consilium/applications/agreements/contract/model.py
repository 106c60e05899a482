"""The operations, state entries, events and errors of the agreements contract."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from consilium.applications.agreements.contract.template import (
    PAYMENTS_MAX,
    ROLES_MAX,
    STATES_MAX,
    TRANSITIONS_MAX,
    VARIABLES_MAX,
)
from consilium.contracts.api import ID_BYTES, EventKind, ExpiringList, Refusal, application_slot, fields
from consilium.ledger.api import codec

ATTESTATIONS_MAX: Final = 256
SIGNED_MAX: Final = 256

FIGURES: Final = fields.Why("terms and totals between institutions, on which every node evaluates the guards")
POSITION: Final = fields.Why("a position in the published template, so that every node runs the same step")

Status = Literal["active", "declined", "ended", "proposed", "replaced"]
Action = Literal["decline", "expire", "move", "propose", "replace", "sign"]
Values = Annotated[list[codec.Uint], Meta(max_length=VARIABLES_MAX), FIGURES]
Parties = Annotated[list[codec.Bytes16], Meta(max_length=ROLES_MAX), fields.WHO]
StateIndex = Annotated[int, Meta(ge=0, lt=STATES_MAX), POSITION]
TransitionIndex = Annotated[int, Meta(ge=0, lt=TRANSITIONS_MAX), POSITION]


class AgreementVersion(codec.Wire, frozen=True):
    """A reference to one version of an agreement: its id and the number of transitions made so far."""

    agreement: fields.Id
    moves: fields.Count


class ProposeAgreement(codec.Wire, frozen=True):
    """`agreements.propose`: a party proposes a published template, with one institution for each role, the initial
    values and the end date. An amendment names the agreement that it replaces. Proposing is not signing.
    """

    agreement: fields.Id
    template: Annotated[codec.Bytes32, fields.DOCUMENT]
    parties: Parties
    values: Values
    currency: fields.Id | None
    end_ms: fields.Instant
    replaces: Annotated[AgreementVersion | None, fields.PARTS]


class SignAgreement(codec.Wire, frozen=True):
    """`agreements.sign`: a party signs a proposal. A payer must have put its payments in escrow. The last signature
    starts the agreement, and ends the one that it replaces.
    """

    agreement: fields.Id


class DeclineAgreement(codec.Wire, frozen=True):
    """`agreements.decline`: a party rejects or withdraws a proposal before all parties have signed it."""

    agreement: fields.Id


class MoveAgreement(codec.Wire, frozen=True):
    """`agreements.move`: a party makes a transition that its role and the guard allow.

    The operation consumes the party's own attestations. `moves` is the number of earlier transitions, so that a
    repeated request has no second effect.
    """

    agreement: fields.Id
    moves: fields.Count
    transition: TransitionIndex
    arguments: Values
    attestations: Annotated[list[codec.Bytes16], Meta(max_length=ATTESTATIONS_MAX), fields.NAMED]


class ExpireAgreement(codec.Wire, frozen=True):
    """`agreements.expire`: a party records the timeouts that have passed, and any payments that they earn."""

    agreement: fields.Id


class Agreement(codec.Wire, frozen=True):
    """An agreement. `parties`, `values` and `earned` follow the template's roles, variables and payments."""

    template: Annotated[codec.Bytes32, fields.DOCUMENT]
    parties: Parties
    values: Values
    currency: fields.Id | None
    end_ms: fields.Instant
    replaces: Annotated[AgreementVersion | None, fields.PARTS]
    status: Annotated[Status, fields.CLOSED]
    signed: Parties
    state: StateIndex
    start_ms: fields.Time
    entered_ms: fields.Time
    moves: fields.Count
    earned: Annotated[list[codec.Uint], Meta(max_length=PAYMENTS_MAX), FIGURES]


class AgreementChanged(codec.Wire, frozen=True):
    """The data of `agreements.changed`: who acted, and the status and state afterwards."""

    agreement: fields.Id
    by: fields.Who
    action: Annotated[Action, fields.CLOSED]
    transition: TransitionIndex | None
    status: Annotated[Status, fields.CLOSED]
    state: StateIndex


BAD_TEMPLATE: Final = Refusal(
    "agreements.bad_template",
    "The template is too large, does not validate, or could leave money in escrow for ever.",
    "Correct the line that the message names. `consilium agreements explain` lists every problem.",
)
BAD_PROPOSAL: Final = Refusal(
    "agreements.bad_proposal",
    "The parties, terms, currency or end date do not fit the template.",
    "Name a different institution for each role, keep each term within its bounds, and end within five "
    "years.",
)
BAD_MOVE: Final = Refusal(
    "agreements.bad_move",
    "The transition, its arguments or its attestations do not fit the template.",
    "Run `consilium agreements show` to see the arguments and attestations that the transition requires.",
)
EXISTS: Final = Refusal(
    "agreements.exists",
    "An agreement with this id already exists.",
    "Check whether it is your earlier proposal. If it is not, use a new id.",
)
UNKNOWN: Final = Refusal(
    "agreements.unknown",
    "This agreement does not exist.",
    "List your agreements with `consilium agreements list`.",
)
NOT_A_PARTY: Final = Refusal(
    "agreements.not_a_party",
    "Your institution is not a party to the agreement, or its role may not make this transition.",
    "Ask the institution that has the role.",
)
WRONG_STATE: Final = Refusal(
    "agreements.wrong_state",
    "The agreement's current state does not allow this action, or the agreement has changed since you "
    "read it.",
    "Look at the agreement again. If it changed after an amendment was proposed, "
    "propose the amendment again.",
)
TOO_LATE: Final = Refusal(
    "agreements.too_late",
    "The deadline for this action has passed.",
    "Settle the agreement, or propose a new agreement.",
)
NOT_FUNDED: Final = Refusal(
    "agreements.not_funded",
    "The payer has not put the agreement's payments in escrow.",
    "Sign with `consilium agreements sign`, which creates the escrow in the same transaction.",
)
NOT_ATTESTED: Final = Refusal(
    "agreements.not_attested",
    "An attestation does not exist, has expired, belongs to another institution, or has already been used.",
    "Remove the id that the message names, and try again.",
)
GUARD_DENIED: Final = Refusal(
    "agreements.guard_denied",
    "The transition's guard does not allow these numbers at this time.",
    "Compare the numbers and the date with the condition in the agreement's wording.",
)
GUARD_FAILED: Final = Refusal(
    "agreements.guard_failed",
    "The guard could not be evaluated, for example because a multiplication overflowed.",
    "Use smaller numbers, or amend the agreement.",
)
TOO_MANY: Final = Refusal(
    "agreements.too_many",
    "The institution has signed 256 agreements that are still listed.",
    "Wait until an agreement leaves the list, 90 days after its escrow expires.",
)
REFUSALS: Final = (
    BAD_MOVE,
    BAD_PROPOSAL,
    BAD_TEMPLATE,
    EXISTS,
    GUARD_DENIED,
    GUARD_FAILED,
    NOT_A_PARTY,
    NOT_ATTESTED,
    NOT_FUNDED,
    TOO_LATE,
    TOO_MANY,
    UNKNOWN,
    WRONG_STATE,
)

AGREEMENTS: Final = application_slot("agreements", "agreements", (ID_BYTES,), Agreement, 640)
SIGNED: Final = ExpiringList("agreements", "signed", (ID_BYTES,), SIGNED_MAX, TOO_MANY)
"""The agreements that each institution has signed. Proposals are not listed, so that others cannot fill the list."""
CHANGED: Final = EventKind("agreements.changed", AgreementChanged)
