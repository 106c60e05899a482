"""The erasure contract of protocol version 6, in which a patient who uploaded records need not attest their
destruction.
"""

from __future__ import annotations

from typing import Final, cast

import msgspec

from consilium.contracts.custody import members_attest
from consilium.contracts.erasure.erasure_types import ERASURES, ErasureVerdict, RequestErasure
from consilium.contracts.writing.amended import amended
from consilium.ledger.execution import OperationContext

_VERSION_5_HANDLER: Final = next(
    operation.handler
    for operation in members_attest.ERASURE.operations
    if operation.name == "erasure.request"
)


def request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure as in version 5, but do not list the patient as a holder, even if the patient is an author."""
    return without_patient(cast(ErasureVerdict, _VERSION_5_HANDLER(body, context)), context)


def without_patient(erasure_result: ErasureVerdict, context: OperationContext) -> ErasureVerdict:
    """Remove the patient from the holders of a stored erasure and of its result."""
    erasure = ERASURES.get(context.state, erasure_result.erasure)
    if erasure is None or erasure.patient not in erasure.holders:
        return erasure_result
    holder_ids = [holder for holder in erasure.holders if holder != erasure.patient]
    ERASURES.put(context.state, msgspec.structs.replace(erasure, holders=holder_ids), erasure_result.erasure)
    return msgspec.structs.replace(erasure_result, holders=holder_ids)


ERASURE: Final = amended(members_attest.ERASURE, {"erasure.request": request_erasure})
