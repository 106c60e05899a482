"""The rule of protocol version 10 by which a guardian cannot erase the records that arrive while his request waits.

For example, a father asks to erase his daughter's general records, and a week later a hospital records her allergy. The
ledger erases whole epochs, so it refuses to carry out his request. He can ask again, and then waits another 30 days.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.contracts.custody import erased_listings, guardian_erasure
from consilium.contracts.erasure import erasure
from consilium.contracts.erasure.erasure_types import CarryOutErasure, ErasureVerdict, RequestErasure
from consilium.contracts.kernel.operation import amended
from consilium.contracts.records import quiet_epochs
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext


def _request(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    verdict = erased_listings.request(body, context)
    if verdict.outcome == erasure.PENDING and body.compartment is not None and body.epoch is not None:
        quiet_epochs.note_request(context.state, body.compartment, body.epoch, context.time_ms)
    return verdict


def _carry_out(body: CarryOutErasure, context: OperationContext) -> ErasureVerdict:
    request = erasure.require_pending(body.erasure, context.state)
    if (
        request.requested_by == context.sender
        and request.compartment is not None
        and request.epoch is not None
        and not quiet_epochs.is_quiet_since(
            context.state, request.compartment, request.epoch, request.requested_ms
        )
    ):
        raise Refused(
            "erasure.contestable",
            "records were added after the request, or it is older than protocol version 10; "
            "request the erasure again, or name the records",
        )
    return guardian_erasure.carry_out(body, context)


ERASURE: Final = replace(
    amended(erased_listings.ERASURE, {"erasure.request": _request, "erasure.carry_out": _carry_out}),
    slots=(*erased_listings.ERASURE.slots, quiet_epochs.QUIET_EPOCHS),
)
