"""The erasure contract of protocol version 6, in which a patient who supplied records need not attest."""

from __future__ import annotations

from typing import Final, cast

import msgspec

from consilium.contracts.custody import members_attest
from consilium.contracts.erasure.erasure_types import ERASURES, ErasureVerdict, RequestErasure
from consilium.contracts.writing.amended import amended
from consilium.ledger.execution import OperationContext

_REQUEST_IN_FIFTH: Final = next(
    one.handler for one in members_attest.ERASURE.operations if one.name == "erasure.request"
)


def _request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure as in version 5. The patient is no holder, although other authors store their records."""
    verdict = cast(ErasureVerdict, _REQUEST_IN_FIFTH(body, context))
    known = ERASURES.get(context.state, body.erasure)
    if known is None or body.patient not in known.holders:
        return verdict
    holders = [one for one in known.holders if one != body.patient]
    ERASURES.put(context.state, msgspec.structs.replace(known, holders=holders), body.erasure)
    return msgspec.structs.replace(verdict, holders=holders)


ERASURE: Final = amended(members_attest.ERASURE, {"erasure.request": _request_erasure})
