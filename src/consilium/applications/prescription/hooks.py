"""The hooks that review published rules, and name the prescriptions that a restore has lost (`appkit.hooks`)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from consilium.appkit import hooks
from consilium.applications.prescription import contract
from consilium.applications.prescription.model import lost_slips
from consilium.applications.prescription.model.lost_slips import LostSlip
from consilium.ledger.api import TRANSACTION_BYTES_MAX, StateReader, codec

if TYPE_CHECKING:
    from consilium.database import CommittedOperation, DatabaseTransaction

MOVES_AHEAD_MAX: Final = 16
ISSUER_ADVICE: Final = (
    "It was issued, so do not prescribe it again. `consilium prescription list` shows its status, and `hold`, "
    "`cancel` and `issue --replaces` accept its id. `consilium prescription show` with the patient's slip restores it."
)
PHARMACY_ADVICE: Final = "Scan the patient's slip again, or run `consilium prescription show` with it."

_PHARMACY_BODIES: Final[dict[str, type[contract.Claim | contract.Fill]]] = {
    "prescription.claim": contract.Claim,
    "prescription.fill": contract.Fill,
}


@hooks.DOCUMENT_REVIEWER.implement
def document_reviewer(name: str) -> Callable[[bytes], hooks.ReviewedDocument] | None:
    """Return the reviewer for a country's rules, which have a name such as `prescription.de`."""
    from consilium.applications.prescription.model.rules.review import review

    name_match = re.fullmatch(r"prescription\.([a-z]{2}|any)", name)
    return None if name_match is None else partial(review, name_match[1])


@hooks.LOSSES.implement
def losses(
    transaction: DatabaseTransaction, state: StateReader, operations: Sequence[CommittedOperation]
) -> Iterator[hooks.Loss]:
    """Yield the prescriptions that the institution has issued or handled, and whose slips it lacks."""
    from consilium.applications.prescription.database.tables import SlipTables

    if not any(operation.name.startswith("prescription.") for operation in operations):
        return
    saved_slips = [stored_slip.slip() for _, stored_slip in SlipTables(transaction).all_slips()]
    for operation, slip in lost_slips.among(operations, saved_slips):
        if not _has_issuer_ended(state, slip):
            yield hooks.Loss(operation, "prescription", slip.reference, "issued here", ISSUER_ADVICE)
    # A slip may have been saved before its last operations, so its next state keys count too.
    known_keys = {slip.place(number) for slip in saved_slips for number in range(slip.seen + MOVES_AHEAD_MAX)}
    for operation in operations:
        if (body_type := _PHARMACY_BODIES.get(operation.name)) is not None:
            state_key = codec.decode(operation.body, body_type, TRANSACTION_BYTES_MAX).next
            if state_key not in known_keys and contract.SLIPS.get(state, state_key) is not None:
                details = "claimed here" if body_type is contract.Claim else "dispensed here"
                yield hooks.Loss(operation, "prescription", state_key.hex(), details, PHARMACY_ADVICE)


def _has_issuer_ended(state: StateReader, slip: LostSlip) -> bool:
    entries = (contract.SLIPS.get(state, slip.place(number)) for number in range(1, MOVES_AHEAD_MAX))
    return any(
        entry and entry.key == slip.key and entry.state in ("cancelled", "replaced") for entry in entries
    )
