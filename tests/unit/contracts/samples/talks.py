"""Talks: a clinic opens one, somebody at home takes it, and both sides find each other in its room."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    OperationSpec,
    Refusal,
    application_slot,
)
from consilium.contracts.kernel.signaling_kinds import RoomKind
from consilium.contracts.people import carried
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext


class Open(codec.Wire, frozen=True):
    """`talks.open`: by a clinic, whose side has the key `desk`."""

    talk: fields.Id
    desk: fields.SigningKey
    opens_ms: fields.Instant
    until_ms: fields.Instant


class Take(codec.Wire, frozen=True):
    """`talks.take`: by the clinic, for who holds `key`, and signs at home."""

    talk: fields.Id
    key: fields.SigningKey
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Talk(codec.Wire, frozen=True):
    """A talk in state."""

    clinic: fields.Who
    desk: fields.SigningKey
    key: fields.SigningKey | None
    opens_ms: fields.Instant
    until_ms: fields.Instant


TAKEN: Final = Refusal("talks.taken", "Somebody has taken this talk.", "Take another.")
UNKNOWN: Final = Refusal("talks.unknown", "The clinic has no such talk.", "Compare the id.")

TALKS: Final = application_slot("talks", "talks", (ID_BYTES,), Talk, 256)
ROOM: Final = RoomKind(TALKS, sides=("key", "desk"), opens="opens_ms", until="until_ms", keeper="clinic")


def _open(body: Open, context: OperationContext) -> None:
    if TALKS.get(context.state, body.talk) is not None:
        raise TAKEN(body.talk.hex())
    talk = Talk(context.sender, body.desk, None, body.opens_ms, body.until_ms)
    TALKS.put(context.state, talk, body.talk)


def _take(body: Take, context: OperationContext) -> None:
    known = TALKS.get(context.state, body.talk)
    if known is None or known.clinic != context.sender:
        raise UNKNOWN(body.talk.hex())
    if known.key is not None:
        raise TAKEN(body.talk.hex())
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "talks.take", bare, body.key, context, once=False)
    TALKS.put(context.state, msgspec.structs.replace(known, key=body.key), body.talk)


CONTRACT: Final = Contract(
    name="talks",
    operations=(
        OperationSpec("talks.open", Open, _open),
        OperationSpec("talks.take", Take, _take, from_home=True),
    ),
    slots=(TALKS,),
    refusals=(TAKEN, UNKNOWN),
    rooms=(ROOM,),
)
