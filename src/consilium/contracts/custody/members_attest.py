"""The erasure contract of protocol version 5, in which every member attests the erasure of a whole patient.

Insurers, pharmacies and trial sites store data about patients whose records they do not hold. The chain must not show
which of them do, so each institution that runs a validator checks its stores and attests. For the same reason, every
such erasure lists all retention rules.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.contracts.erasure.erasure_types import ERASURES, HOLDERS_MAX, ErasureVerdict, RequestErasure
from consilium.contracts.erasure.retention_rules import kept_by_rules
from consilium.contracts.writing import corrections
from consilium.contracts.writing.amended import amended
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext


def _request(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    erasure_result = corrections.request_erasure(body, context)
    erasure = ERASURES.get(context.state, body.erasure)
    is_whole_patient = body.records is None and body.compartment is None
    if not is_whole_patient or erasure is None or erasure.carried_out_ms is None:
        return erasure_result
    validators = () if context.validators is None else context.validators.validators
    holder_ids = sorted({*erasure.holders, *(validator.institution for validator in validators)})
    if len(holder_ids) > HOLDERS_MAX:
        raise Refused(
            "erasure.too_many_holders",
            f"the erasure has {len(holder_ids)} holders; the limit is {HOLDERS_MAX}",
        )
    retained_data = [*erasure.kept, *kept_by_rules(context.state, context.time_ms)]
    changes = {
        "holders": holder_ids,
        "kept": retained_data,
        "outcome": "partly" if retained_data else erasure.outcome,
    }
    ERASURES.put(context.state, msgspec.structs.replace(erasure, **changes), body.erasure)
    return msgspec.structs.replace(erasure_result, **changes)


ERASURE: Final = amended(corrections.ERASURE, {"erasure.request": _request})
