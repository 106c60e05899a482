"""Workflows: declarative state machines that say who may move an object between states, and when.

A prescription is issued, claimed and dispensed; a visit is booked and attended. A contract declares the
transitions:

    FLOW: Final = Workflow(
        Slip,
        NOT_POSSIBLE,
        (
            Move("issued", "claimed", ANYBODY, until="claim_until_ms"),
            Move("claimed", "filled", "pharmacy", until="fill_until_ms"),
            Move("issued", "cancelled", "prescriber"),
        ),
    )

The third argument names the object's field that must equal the sender, and `since` and `until` name fields with
block times. A handler applies a transition in one line and stores the result:

    slip = FLOW.move(slip, "filled", context)

Contracts have no timers. A timeout is modelled as a transition that becomes available `since` that time.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from consilium.contracts.kernel.operation import Refusal
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext

STATE: Final = "state"
"""The field that a workflow reads and changes."""
ANYBODY: Final = None
"""Marks a state transition that any sender may make. The handler must then check something else, such as a signature by
the object's own key.
"""


class Move(NamedTuple):
    """A state transition, allowed while since <= block time < until.

    A time field that is None sets no bound. If the party's field is None, no sender qualifies.
    """

    before: str
    after: str
    by: str | None
    since: str | None = None
    until: str | None = None


@dataclass(frozen=True, slots=True)
class Workflow[T: codec.Wire]:
    """The allowed state transitions of objects of type `kind`, whose state is in the field `state`."""

    kind: type[T]
    refusal: Refusal
    moves: tuple[Move, ...]

    def __post_init__(self) -> None:
        declared_fields = {STATE, *(name for move in self.moves for name in move[2:] if name is not None)}
        missing_fields = sorted(declared_fields.difference(self.kind.__struct_fields__))
        if missing_fields:
            raise ValueError(f"{self.kind.__name__} has no {', '.join(missing_fields)}")

    def move(self, thing: T, after: str, context: OperationContext) -> T:
        """Return a copy of the object in state `after`.

        Raises `refusal`, listing the transitions that are possible instead.
        """
        state: str = getattr(thing, STATE)
        outgoing_moves = [transition for transition in self.moves if transition.before == state]
        timely_moves = [
            transition for transition in outgoing_moves if _is_in_time(transition, thing, context.time_ms)
        ]
        if not any(
            transition.after == after and _is_sender_allowed(transition, thing, context.sender)
            for transition in timely_moves
        ):
            options_text = "; ".join(_describe_move(transition, thing) for transition in timely_moves)
            raise self.refusal(f"it is {state}, and can become {options_text or 'nothing else now'}")
        return msgspec.structs.replace(thing, **{STATE: after})


def _is_sender_allowed(move: Move, state_object: Any, sender: bytes) -> bool:
    return move.by is None or getattr(state_object, move.by) == sender


def _is_in_time(move: Move, state_object: Any, time_ms: int) -> bool:
    since_ms = getattr(state_object, move.since) if move.since else None
    until_ms = getattr(state_object, move.until) if move.until else None
    return (since_ms is None or since_ms <= time_ms) and (until_ms is None or time_ms < until_ms)


def _describe_move(move: Move, state_object: Any) -> str:
    actor_text = f" by its {move.by}" if move.by else ""
    until_ms = getattr(state_object, move.until) if move.until else None
    return f"{move.after}{actor_text}" + (f" until {until_ms} ms" if until_ms is not None else "")
