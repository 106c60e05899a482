"""The actions that each review item allows."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from consilium.ingest.review import items
from consilium.ingest.review.items import Item, State

ASSIGN: Final = "assign"
EDIT: Final = "edit"
CONFIRM: Final = "confirm"
REJECT: Final = "reject"
REPLAY: Final = "replay"
DISCARD: Final = "discard"
ACCEPT: Final = "accept"
DECLINE: Final = "decline"


@dataclass(frozen=True, slots=True)
class Reviewer:
    """The person who decides. `practitioner` is their ledger id if they have logged in at the portal."""

    name: str
    practitioner: bytes | None = None

    def __str__(self) -> str:
        return self.name if self.practitioner is None else f"{self.name} ({self.practitioner.hex()})"


class Confirmed(NamedTuple):
    """The result of a confirmation: what was done or remains to be done, and whether the item can be closed."""

    outcome: str
    is_complete: bool = False


def actions_of(review_item: Item, *, is_proposal: bool) -> list[str]:
    """Return the actions that an item allows now. A proposal, such as a merge, is confirmed or rejected."""
    if (
        review_item.kind == items.CORRECTION_REQUEST
    ):  # It cannot be discarded, because the patient is owed an answer.
        return [ACCEPT, DECLINE] if review_item.state is State.OPEN else []
    if review_item.description.format == items.DICOM:
        return {State.OPEN: [ASSIGN, REPLAY, DISCARD], State.DISCARDED: [REPLAY]}.get(review_item.state, [])
    can_replay = not is_proposal and review_item.description.format in (
        items.HL7V2,
        items.CHANGES,
        items.FILE,
    )
    if review_item.state is not State.OPEN:
        return [REPLAY] if can_replay and review_item.state is State.DISCARDED else []
    if not can_replay:
        return [CONFIRM, REJECT, DISCARD] if is_proposal else [DISCARD]
    # A partly converted item cannot be reassigned, because its converted records are already in a chart.
    return [*([] if review_item.kind == items.PARTLY_CONVERTED else [ASSIGN]), EDIT, REPLAY, DISCARD]
