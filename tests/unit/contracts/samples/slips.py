"""Slips: a prescription in small. A clinic issues one, a pharmacy claims and fills it; no patient shows.

Each slip has a key of its own. Whoever has its secret signs for one pharmacy, which hands the claim in with its own
transaction. A pharmacy that does not answer holds a slip for three days; then another may claim it.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.facts import FactKind
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    OperationSpec,
    Refusal,
    application_slot,
)
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.kernel.workflow import ANYBODY, Move, Workflow
from consilium.contracts.people import carried
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext

HELD_MAX: Final = 3
HOLD_MS: Final = 3 * DAY_MS
BILLED_WITHIN_MS: Final = 90 * DAY_MS

State = Literal["cancelled", "claimed", "filled", "issued"]


class Issue(codec.Wire, frozen=True):
    """`slips.issue`: by a clinic. `key` is made for this slip alone; `sealed` names the letter with its text."""

    slip: fields.Id
    key: fields.SigningKey
    fill_until_ms: fields.Instant
    sealed: fields.Letter


class Claim(codec.Wire, frozen=True):
    """`slips.claim`: by the pharmacy that the slip's key names."""

    slip: fields.Id
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Release(codec.Wire, frozen=True):
    """`slips.release`: by the pharmacy that holds it, and does not have the medicine."""

    slip: fields.Id


class Fill(codec.Wire, frozen=True):
    """`slips.fill`: by the pharmacy that holds it."""

    slip: fields.Id


class Cancel(codec.Wire, frozen=True):
    """`slips.cancel`: by the clinic that issued it."""

    slip: fields.Id


class Slip(codec.Wire, frozen=True):
    """A slip in state."""

    state: Annotated[State, fields.CLOSED]
    key: fields.SigningKey
    clinic: fields.Who
    pharmacy: fields.Who | None
    held_until_ms: fields.Instant | None
    fill_until_ms: fields.Instant
    sealed: fields.Letter


NOT_POSSIBLE: Final = Refusal(
    "slips.not_possible", "The slip is in another state.", "The message says what is possible."
)
TAKEN: Final = Refusal("slips.taken", "There is a slip with this id.", "Draw another.")
TOO_MANY: Final = Refusal("slips.too_many", "The pharmacy holds too many slips.", "Fill or release some.")
UNKNOWN: Final = Refusal("slips.unknown", "There is no such slip.", "Compare the id.")

FLOW: Final = Workflow(
    Slip,
    NOT_POSSIBLE,
    (
        Move("issued", "claimed", ANYBODY, until="fill_until_ms"),
        Move("issued", "cancelled", "clinic"),
        Move("claimed", "claimed", ANYBODY, since="held_until_ms", until="fill_until_ms"),
        Move("claimed", "issued", "pharmacy"),
        Move("claimed", "filled", "pharmacy", until="fill_until_ms"),
    ),
)
SLIPS: Final = application_slot("slips", "slips", (ID_BYTES,), Slip, 256)
LETTER: Final = LetterKind(
    SLIPS, digest="sealed", readers=("clinic", "pharmacy", "key"), until="fill_until_ms"
)
HELD: Final = ExpiringList("slips", "held", (ID_BYTES,), HELD_MAX, TOO_MANY)
FILLED: Final = FactKind("slips.filled")


def _issue(body: Issue, context: OperationContext) -> None:
    if SLIPS.get(context.state, body.slip) is not None:
        raise TAKEN(body.slip.hex())
    issued = Slip("issued", body.key, context.sender, None, None, body.fill_until_ms, body.sealed)
    SLIPS.put(context.state, issued, body.slip)


def _claim(body: Claim, context: OperationContext) -> None:
    known = _known(body.slip, context)
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "slips.claim", bare, known.key, context, once=True)
    claimed = FLOW.move(known, "claimed", context)
    held_until_ms = context.time_ms + HOLD_MS
    HELD.add(context, body.slip, held_until_ms, context.sender)
    held = msgspec.structs.replace(claimed, pharmacy=context.sender, held_until_ms=held_until_ms)
    SLIPS.put(context.state, held, body.slip)


def _release(body: Release, context: OperationContext) -> None:
    released = FLOW.move(_known(body.slip, context), "issued", context)
    HELD.remove(context, body.slip, context.sender)
    free = msgspec.structs.replace(released, pharmacy=None, held_until_ms=None)
    SLIPS.put(context.state, free, body.slip)


def _fill(body: Fill, context: OperationContext) -> None:
    SLIPS.put(context.state, FLOW.move(_known(body.slip, context), "filled", context), body.slip)
    HELD.remove(context, body.slip, context.sender)
    FILLED.make(context, body.slip, context.time_ms + BILLED_WITHIN_MS, NOT_POSSIBLE)


def _cancel(body: Cancel, context: OperationContext) -> None:
    SLIPS.put(context.state, FLOW.move(_known(body.slip, context), "cancelled", context), body.slip)


def _known(slip: bytes, context: OperationContext) -> Slip:
    known = SLIPS.get(context.state, slip)
    if known is None:
        raise UNKNOWN(slip.hex())
    return known


CONTRACT: Final = Contract(
    name="slips",
    operations=(
        OperationSpec("slips.issue", Issue, _issue),
        OperationSpec("slips.claim", Claim, _claim),
        OperationSpec("slips.release", Release, _release),
        OperationSpec("slips.fill", Fill, _fill),
        OperationSpec("slips.cancel", Cancel, _cancel),
    ),
    slots=(SLIPS, HELD.slot),
    refusals=(NOT_POSSIBLE, TAKEN, TOO_MANY, UNKNOWN),
    letters=(LETTER,),
)
